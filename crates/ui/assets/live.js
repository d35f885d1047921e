// Follows the cluster's changes for the whole page, and connects again after a failure.

import { latest, sleep } from './tasks.js';

const RETRY_DELAY = 1000;
// A denial ends only if a login succeeds later, or the user gets a role.
const DENIED_RETRY_DELAY = 5000;
const RECENT_MAX = 500;

// Sends four events. `changes` has a list of `{ key, text, deleted, mod_revision }` as its detail.
// `reset` says that changes may have been missed, so that views must reload. `recent` says that the
// changes before the connection have arrived. `state` has `{ error }`, which is null while the
// cluster responds, and undefined until that is known.
export class Live extends EventTarget {
  // The last change of the most recently changed keys, newest first.
  recent = [];
  #api;
  #restart = latest();

  constructor(api) {
    super();
    this.#api = api;
    // A browser opens only six connections to a server, so hidden tabs give theirs up.
    document.addEventListener('visibilitychange', () => this.start());
  }

  on(name, listener, signal) {
    this.addEventListener(name, (event) => listener(event.detail), { signal });
  }

  async start() {
    const signal = this.#restart();
    this.#send('state', {});
    while (!signal.aborted && !document.hidden) {
      let delay = RETRY_DELAY;
      try {
        await this.#follow(signal);
      } catch (error) {
        if (signal.aborted) return;
        this.#send('state', { error });
        if (error.code === 'token') return;
        if (error.code === 'denied') delay = DENIED_RETRY_DELAY;
      }
      await sleep(delay);
    }
  }

  async #follow(signal) {
    let isCurrent = false;
    for await (const message of this.#api.stream('events', {}, { signal })) {
      if (message.type === 'status') {
        this.#send('state', {
          error: message.error ? { code: 'unavailable', message: message.error } : null,
        });
        if (!isCurrent && !message.error) {
          this.#send('reset');
          this.#catchUp(signal);
        }
        isCurrent = !message.error;
        continue;
      }
      this.#send(message.overflow ? 'reset' : 'changes', this.#remember(message.changes));
    }
  }

  // After a failure, `recent` still has what the stream has delivered.
  async #catchUp(signal) {
    const response = await this.#api.call('recent', {}, signal).catch(() => null);
    if (!response) return;
    this.#remember(response.changes);
    this.#send('recent');
  }

  // Adds changes as the server sends them, and returns them decoded.
  #remember(encoded) {
    const changes = encoded.map((change) => ({ ...change, key: atob(change.key) }));
    const byAge = [...this.recent, ...changes].sort((a, b) => a.mod_revision - b.mod_revision);
    this.recent = [...new Map(byAge.map((change) => [change.key, change])).values()]
      .sort((a, b) => b.mod_revision - a.mod_revision)
      .slice(0, RECENT_MAX);
    return changes;
  }

  #send(name, detail) {
    this.dispatchEvent(new CustomEvent(name, { detail }));
  }
}
