// The loaded entries of one folder, or the results of a search. It asks the server for one page at
// a time.

import { serial } from './tasks.js';

const PAGE = 200;
const PAGE_MAX = 1000;

export class Level {
  // Each is `{ key, name, text, folder, level }`, where `level` is set while a folder is open.
  entries = [];
  // The key at which the next page starts, or null after the last page.
  cursor = null;
  error = null;
  isLoaded = false;
  // Whether only a part of the last page has arrived.
  isFilling = false;
  isRestricted = false;
  // The keys that the server has read for the entries.
  keysRead = 0;
  // The revision of the first page, and that of the last write that a search which reads all keys
  // does not follow.
  #revision = Infinity;
  #writtenAt = 0;
  // The keys that were deleted after such a search began. A page on its way may still have them.
  #deleted = new Set();
  #api;
  #onchange;
  #signal;
  #wantsMore = false;
  #wantsReload = false;
  #update = serial(() => this.#load());

  // `route` is `list` or `search`. `onchange` is called when there is something new to show. A
  // search may have `parts` and `valueParts` that its keys and values must contain, and a `signal`
  // that stops it.
  constructor(api, route, prefix, onchange, { parts = [], valueParts = [], signal } = {}) {
    this.#api = api;
    this.#onchange = onchange;
    this.#signal = signal;
    Object.assign(this, { route, prefix, parts, valueParts });
  }

  // Whether loading reads every key with the prefix. That is too much to repeat for each change.
  get readsAllKeys() {
    return this.parts.length > 0 || this.readsValues;
  }

  get readsValues() {
    return this.valueParts.length > 0;
  }

  get isOutdated() {
    return this.isLoaded && this.#writtenAt > this.#revision;
  }

  // Notes that changes may have been missed.
  markOutdated() {
    this.#writtenAt = Infinity;
  }

  // Reads as many pages as are loaded again. Open folders stay open.
  reload() {
    this.#wantsReload = true;
    return this.#update();
  }

  more() {
    this.#wantsMore = true;
    return this.#update();
  }

  // Removes the deleted keys from a search that is too expensive to repeat.
  dropDeleted(changes) {
    for (const { key, deleted, mod_revision: revision } of changes) {
      if (!key.startsWith(this.prefix)) continue;
      if (!deleted) {
        this.#deleted.delete(key);
        if (this.readsValues || !this.find(key))
          this.#writtenAt = Math.max(this.#writtenAt, revision);
      } else if (this.find(key) || !this.isLoaded || this.isFilling) this.#deleted.add(key);
    }
    this.entries = this.entries.filter(({ key }) => !this.#deleted.has(key));
    this.#onchange();
  }

  // The key of the entry that is or contains `key`, and whether that entry is a folder.
  place(key) {
    const slash = this.route === 'list' ? key.indexOf('/', this.prefix.length) : -1;
    return slash < 0 ? { key, folder: false } : { key: key.slice(0, slash + 1), folder: true };
  }

  find(key) {
    return this.entries.find((entry) => entry.key === key);
  }

  // This level and all that are open below it.
  *open() {
    yield this;
    for (const { level } of this.entries) if (level) yield* level.open();
  }

  async #load() {
    const [wantsReload, wantsMore] = [this.#wantsReload, this.#wantsMore];
    this.#wantsReload = this.#wantsMore = false;
    try {
      if (wantsReload)
        await this.#read([], null, Math.max(1, Math.ceil(this.entries.length / PAGE)) * PAGE);
      if (wantsMore && this.cursor !== null)
        await this.#read(this.entries, this.cursor, this.entries.length + PAGE);
      this.error = null;
    } catch (error) {
      if (this.#signal?.aborted) return;
      this.error = error;
    }
    this.#onchange();
  }

  // Adds to `first` until there are `count` entries. The server ends a response early if it takes
  // long. Such a part is shown at once, unless it has fewer entries than are shown already. A
  // search that reads all keys shows each part, as its progress.
  async #read(first, start, count) {
    const known = new Map(this.entries.map((entry) => [entry.key, entry]));
    for (let [entries, cursor] = [first, start]; ;) {
      const limit = Math.min(PAGE_MAX, count - entries.length);
      const patterns = { parts: this.parts.map(btoa), value_parts: this.valueParts.map(btoa) };
      const request = {
        prefix: btoa(this.prefix),
        ...patterns,
        cursor: cursor === null ? undefined : btoa(cursor),
        limit,
      };
      const page = await this.#api.call(this.route, request, this.#signal);
      this.#revision = Math.min(this.#revision, page.revision);
      this.keysRead += page.keys_read;
      entries = [
        ...entries,
        ...page.entries.map(
          (entry) => known.get(atob(entry.key)) ?? { ...entry, key: atob(entry.key) },
        ),
      ].filter(({ key }) => !this.#deleted.has(key));
      cursor = page.cursor ? atob(page.cursor) : null;
      const isLast = cursor === null || entries.length >= count;
      if (!isLast && entries.length <= this.entries.length && !this.readsAllKeys) continue;
      Object.assign(this, {
        entries,
        cursor,
        isLoaded: true,
        isFilling: !isLast,
        isRestricted: page.restricted,
      });
      if (isLast) return;
      this.#onchange();
    }
  }
}
