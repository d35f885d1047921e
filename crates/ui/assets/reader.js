// Reads the versions of one key, and decides which are hidden. A value that the user has revealed
// stays so until the user leaves the key.

export class Reader {
  isRevealed = false;
  #app;

  constructor(app, key) {
    this.#app = app;
    this.key = key;
  }

  // Reads the value at a revision, or the current one. The server leaves out a secret unless it is
  // revealed. The user may hide it while the response is on its way.
  async read(revision, signal) {
    const request = { key: btoa(this.key), revision, reveal: this.isRevealed };
    return this.mask(await this.#app.api.call('value', request, signal));
  }

  // Returns the value without its text if it is hidden now.
  mask(value) {
    if (!value || this.isRevealed || !(value.secret || this.#app.privacy.hidesAll)) return value;
    return { ...value, content: '', source: null, hidden: true };
  }
}
