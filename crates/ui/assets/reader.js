// Reads the versions of one key. The server leaves out a secret until the user asks for it, which
// holds until the user leaves the key.

export class Reader {
  isRevealed = false;
  #api;

  constructor(api, key) {
    this.#api = api;
    this.key = key;
  }

  // Reads the value at a revision, or the current one.
  read(revision, signal) {
    return this.#api.call(
      'value',
      { key: btoa(this.key), revision, reveal: this.isRevealed },
      signal,
    );
  }
}
