// Follows the cluster's changes for the whole page, and connects again after a failure.

import { latest, sleep } from './tasks.js';

const RETRY_DELAY = 1000;
const RECENT_MAX = 500;

// Sends three events. `changes` has a list of `{ key, text, deleted, mod_revision }` as its detail.
// `reset` says that changes may have been missed, so that views must reload. `state` has `{ error,
// alarms, unreachable }`, where `error` is null while the cluster responds.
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
    while (!signal.aborted && !document.hidden) {
      try {
        await this.#follow(signal);
      } catch (error) {
        if (signal.aborted) return;
        this.#send('state', { error });
        if (error.code === 'denied' || error.code === 'token') return;
      }
      await sleep(RETRY_DELAY);
    }
  }

  async #follow(signal) {
    let isCurrent = false;
    for await (const message of this.#api.stream('events', {}, { signal })) {
      if (message.type === 'status') {
        this.#send('state', {
          ...message,
          error: message.error ? { code: 'unavailable', message: message.error } : null,
        });
        if (!isCurrent && !message.error) this.#send('reset');
        isCurrent = !message.error;
        continue;
      }
      const changes = message.changes.map((change) => ({ ...change, key: atob(change.key) }));
      changes.sort((a, b) => b.mod_revision - a.mod_revision);
      const keys = new Set(changes.map(({ key }) => key));
      this.recent = [...changes, ...this.recent.filter(({ key }) => !keys.has(key))].slice(
        0,
        RECENT_MAX,
      );
      this.#send(message.overflow ? 'reset' : 'changes', changes);
    }
  }

  #send(name, detail) {
    this.dispatchEvent(new CustomEvent(name, { detail }));
  }
}
