// Reads the values of one key, and decides which are hidden. Everything that shows a value gets it
// here, and draws it again on the event `change`. A value that the user has revealed stays so until
// the user leaves the key, or uses the switch for all values.

export class Reader extends EventTarget {
  #isRevealed = false;
  #app;

  constructor(app, key, signal) {
    super();
    this.#app = app;
    this.key = key;
    app.privacy.addEventListener('change', () => this.reveal(false), { signal });
  }

  get isRevealed() {
    return this.#isRevealed;
  }

  reveal(isRevealed = true) {
    this.#isRevealed = isRevealed;
    this.dispatchEvent(new Event('change'));
  }

  // Reads the value at a revision, or the current one.
  read(revision, signal) {
    return this.call('value', { revision }, signal);
  }

  // Calls a route that returns a value. The server leaves out a secret unless it is revealed. The
  // user may hide it while the response is on its way.
  async call(route, request, signal) {
    const common = { key: btoa(this.key), reveal: this.isRevealed };
    return this.mask(await this.#app.api.call(route, { ...common, ...request }, signal));
  }

  hides(value) {
    return !this.isRevealed && Boolean(value.secret || this.#app.privacy.hidesAll);
  }

  // Returns the value without its text if it is hidden now.
  mask(value) {
    if (!value || !this.hides(value)) return value;
    return { ...value, content: '', source: null, hidden: true };
  }
}
