// The tree of keys. Its rows form one flat list whose depths are ARIA levels; the keyboard works as
// in the ARIA tree pattern.

import { fill, h, icon, refill } from './dom.js';
import { plural } from './format.js';
import { ancestors } from './keyname.js';
import { Level } from './level.js';
import { serial, sleep } from './tasks.js';
import { empty, failure, loading, note } from './widgets.js';

// The interval between two reloads for changes, which bounds the load that the page puts on a busy
// cluster.
const RELOAD_INTERVAL = 500;
const TYPEAHEAD_TIMEOUT = 700;

export class Tree {
  #api;
  #onopen;
  #folders;
  // The level that is shown: `#folders`, or the results of a search.
  #root;
  // Whether `#root` is a search of values that has not been started.
  #isHeld = false;
  // Each row is `{ element, depth, parent, entry }`. The row after a level's entries has no
  // `entry`: it loads more.
  #rows = [];
  #elements = new WeakMap();
  #lengths = new WeakMap();
  #current = null;
  #selected = null;
  #stale = new Set();
  #typed = { text: '', time: 0 };
  #list = h('div.tree', { role: 'tree', 'aria-label': 'Keys', hidden: true });
  #state = h('div', null, loading());
  element = h('div.tree-pane', null, this.#state, this.#list);
  // Says how many keys a search has found.
  summary = h('p.found', { role: 'status' });

  // `onopen` gets `key` or `folder`, and the key.
  constructor(api, onopen) {
    this.#api = api;
    this.#onopen = onopen;
    this.#root = this.#folders = this.#level('list', '');
    const rowAt = (event) => this.#rows.find(({ element }) => element.contains(event.target));
    this.#list.addEventListener('keydown', (event) => this.#onkey(event, rowAt(event)));
    this.#list.addEventListener('focusin', (event) => this.#setCurrent(rowAt(event)?.element));
    this.#list.addEventListener('click', (event) => {
      const row = rowAt(event);
      if (row?.entry?.folder && event.target.closest('.icon-chevron')) this.#toggle(row.entry);
      else if (row) this.#activate(row);
    });
  }

  // Marks a key or folder, and opens the folders above it as far as their loaded pages have it.
  async select(kind, key) {
    const selected = (this.#selected = { key, folder: kind === 'folder' });
    let level = this.#folders;
    const isFirst = !level.isLoaded;
    for (const prefix of ancestors(kind === 'key' ? `${key}.` : key)) {
      if (!level.isLoaded) await level.reload();
      const entry = level.find(prefix);
      if (!entry?.folder || selected !== this.#selected) break;
      level = entry.level ??= this.#level('list', prefix);
    }
    if (!level.isLoaded) await level.reload();
    // Most clusters keep all keys in the folder `/`, which alone would make a dull first screen.
    const [only, second] = this.#folders.entries;
    if (isFirst && only?.folder && !second && !only.level) await this.#toggle(only);
    this.#draw();
    const element = this.#list.querySelector('[aria-selected="true"]');
    if (!element || selected !== this.#selected) return;
    if (!this.#list.contains(document.activeElement)) this.#setCurrent(element);
    element.scrollIntoView({ block: 'nearest' });
  }

  // Shows the keys that a search finds, until `signal` aborts; or the folders again if the search
  // is empty. A search of values waits for `proceed`, because it makes a member send them all.
  async search({ prefix, parts, valueParts }, signal) {
    const isEmpty = prefix === '' && parts.length === 0 && valueParts.length === 0;
    const level = isEmpty
      ? this.#folders
      : this.#level('search', prefix, { parts, valueParts, signal });
    const loaded = level.isLoaded || level.readsValues || level.reload();
    // A quick search replaces the rows in one step. One that reads all keys shows them as they
    // come.
    if (!level.readsAllKeys) await loaded;
    if (signal.aborted) return;
    this.#root = level;
    this.#isHeld = level.readsValues;
    this.#draw();
    this.element.scrollTop = 0;
    if (isEmpty) this.reload();
  }

  // Starts the search that waits.
  proceed() {
    if (!this.#isHeld) return;
    this.#isHeld = false;
    this.#root.reload();
    this.#draw();
  }

  focus() {
    this.#current?.focus();
  }

  reload() {
    if (this.#root.readsAllKeys) {
      if (!this.#isHeld) this.#root.markOutdated();
      this.#draw();
      return;
    }
    for (const level of this.#root.open()) this.#stale.add(level);
    this.#reloadStale();
  }

  // Reloads the levels whose requests failed because the cluster was unavailable.
  retry() {
    for (const level of this.#root.open())
      if (level.error?.code === 'unavailable') this.#stale.add(level);
    this.#reloadStale();
  }

  // Reloads the levels whose loaded entries the changes add to or remove from, and flashes the rows
  // of changed keys.
  apply(changes) {
    if (this.#root.readsAllKeys) {
      if (!this.#isHeld) this.#root.dropDeleted(changes);
      return;
    }
    for (const level of this.#root.open()) {
      const known = new Map(level.entries.map((entry) => [entry.key, entry]));
      for (const change of changes.filter(({ key }) => key.startsWith(level.prefix))) {
        const { key } = level.place(change.key);
        const entry = known.get(key);
        const isLoaded = level.cursor === null || level.isFilling || key < level.cursor;
        if (!level.isLoaded || (entry ? change.deleted : isLoaded && !change.deleted))
          this.#stale.add(level);
        else if (entry && !entry.folder) flash(this.#elements.get(entry));
      }
    }
    this.#reloadStale();
  }

  #reloadStale = serial(async () => {
    if (this.#stale.size === 0) return;
    for (const level of [...this.#stale]) {
      this.#stale.delete(level);
      await level.reload();
    }
    await sleep(RELOAD_INTERVAL);
  });

  #level(route, prefix, search) {
    return new Level(this.#api, route, prefix, () => this.#draw(), search);
  }

  async #toggle(entry) {
    entry.level = entry.level ? null : this.#level('list', entry.key);
    this.#draw();
    if (entry.level) await entry.level.reload();
  }

  #activate({ entry, parent, element }) {
    if (entry) {
      // The first click on an open folder only selects it.
      if (entry.folder && (!entry.level || element.ariaSelected === 'true')) this.#toggle(entry);
      this.#onopen(entry.folder ? 'folder' : 'key', entry.key);
      return;
    }
    if (parent.error) parent.reload();
    else if (parent.isLoaded && !parent.isFilling) parent.more();
  }

  #onkey(event, row) {
    if (!row || event.ctrlKey || event.metaKey || event.altKey) return;
    const at = this.#rows.indexOf(row);
    const go = (index) =>
      this.#rows[Math.max(0, Math.min(this.#rows.length - 1, index))].element.focus();
    const page = Math.floor(this.element.clientHeight / row.element.offsetHeight) - 1;
    const { entry } = row;
    const action = {
      'ArrowDown': () => go(at + 1),
      'ArrowUp': () => go(at - 1),
      'PageDown': () => go(at + page),
      'PageUp': () => go(at - page),
      'Home': () => go(0),
      'End': () => go(Infinity),
      'ArrowRight': () => entry?.folder && (entry.level ? go(at + 1) : this.#toggle(entry)),
      'ArrowLeft': () =>
        entry?.level
          ? this.#toggle(entry)
          : this.#rows.find((other) => other.entry?.level === row.parent)?.element.focus(),
      'Enter': () => this.#activate(row),
      ' ': () => this.#activate(row),
    }[event.key];
    if (action) action();
    else if (event.key.length === 1 && event.key !== '/') this.#jump(event, at);
    else return;
    event.preventDefault();
  }

  // Moves to the next row whose name begins with the letters just typed.
  #jump({ key, timeStamp }, at) {
    const before = timeStamp - this.#typed.time < TYPEAHEAD_TIMEOUT ? this.#typed.text : '';
    const text = before + key.toLowerCase();
    this.#typed = { text, time: timeStamp };
    const from = before === '' ? at + 1 : at;
    const rows = [...this.#rows.slice(from), ...this.#rows.slice(0, from)];
    rows.find(({ entry }) => entry?.name.toLowerCase().startsWith(text))?.element.focus();
  }

  // Makes a row the tree's only stop for the Tab key.
  #setCurrent(element) {
    if (!element) return;
    if (this.#current) this.#current.tabIndex = -1;
    this.#current = element;
    element.tabIndex = 0;
  }

  // Brings the list in line with the levels. Rows keep their elements, and with them the focus.
  #draw() {
    const hadFocus = this.#list.contains(document.activeElement);
    const at = this.#rows.findIndex(({ element }) => element === this.#current);
    this.#rows = [];
    if (this.#root.entries.length > 0) this.#addRows(this.#root, 1);
    const elements = new Set(this.#rows.map(({ element }) => element));
    for (const element of [...this.#list.children]) if (!elements.has(element)) element.remove();
    let next = this.#list.firstChild;
    for (const element of elements) {
      if (element === next) next = next.nextSibling;
      else this.#list.insertBefore(element, next);
    }
    this.#list.hidden = elements.size === 0;
    if (!elements.has(this.#current)) {
      this.#setCurrent(this.#rows[hadFocus ? Math.min(at, elements.size - 1) : 0]?.element);
      if (hadFocus) this.focus();
    }
    refill(this.#state, this.#rootState());
    refill(this.summary, this.#searchSummary());
  }

  #searchSummary() {
    const { route, entries, cursor, error, isLoaded, isFilling, keysRead, readsAllKeys } =
      this.#root;
    if (route !== 'search' || error || !isLoaded) return null;
    if (isFilling && readsAllKeys)
      return `Searching: ${plural(keysRead, 'key')} read, ${entries.length} found`;
    const found = `${cursor === null ? '' : 'At least '}${plural(entries.length, 'key')}`;
    return this.#root.isOutdated
      ? `${found} before the last changes. Enter searches again.`
      : found;
  }

  #rootState() {
    const { entries, error, isLoaded, isFilling, isRestricted, route, readsAllKeys, readsValues } =
      this.#root;
    if (this.#isHeld)
      return empty(
        'Press Enter to search the values',
        'This reads every value. On a large cluster, enter a /prefix in the first field.',
      );
    if (entries.length > 0)
      return isRestricted && note('plain', 'Only the keys that you may read are listed.');
    if (error) return failure(error, () => this.#root.reload());
    if (!isLoaded || isFilling) return loading();
    if (this.#root.isOutdated)
      return empty('Nothing was found before the last changes', 'Enter searches again.');
    if (readsValues)
      return empty(
        'No value contains this',
        'The stored bytes are searched, which may lack the field names, spaces and numbers that the page shows. Write \\\\ for a backslash, and \\x2a for an asterisk.',
      );
    if (readsAllKeys)
      return empty('No key has this in its name', 'The second field searches the values.');
    if (route === 'search')
      return empty('No key has this prefix', 'Put * in front to search anywhere in the names.');
    return empty(
      isRestricted ? 'No keys that you may read' : 'No keys yet',
      'New keys appear here as they are written.',
    );
  }

  #addRows(level, depth) {
    const add = (owner, entry, make) => {
      if (!this.#elements.has(owner)) {
        const element = h('div.node', { role: 'treeitem', tabindex: -1, 'aria-level': depth });
        element.style.setProperty('--depth', depth - 1);
        this.#elements.set(owner, fill(element, make?.()));
      }
      const element = this.#elements.get(owner);
      this.#rows.push({ element, depth, parent: level, entry });
      return element;
    };
    level.entries.forEach((entry, index) => {
      const element = add(entry, entry, () => label(entry, level.route));
      const isSelected =
        entry.key === this.#selected?.key && entry.folder === this.#selected.folder;
      update(element, {
        posinset: index + 1,
        setsize: level.cursor === null ? level.entries.length : -1,
        selected: isSelected,
      });
      if (entry.folder) update(element, { expanded: Boolean(entry.level) });
      if (entry.level) this.#addRows(entry.level, depth + 1);
    });
    // A new page replaces the row that asked for it, so that the focus passes to the page's first
    // row.
    if (this.#lengths.get(level) !== level.entries.length) this.#elements.delete(level);
    this.#lengths.set(level, level.entries.length);
    if (level.error)
      refill(
        add(level),
        h('span.node-error', null, `${level.error.message} Select this row to try again.`),
      );
    else if (!level.isLoaded || level.isFilling)
      refill(add(level), h('span.node-note.loading', null, 'Loading…'));
    else if (level.cursor !== null)
      refill(add(level), h('span.node-more', null, icon('more'), 'Show more'));
  }
}

function label(entry, route) {
  if (route === 'search') return [icon('key'), h('bdi.node-name.whole', null, entry.text)];
  const name =
    entry.name === ''
      ? h('span.node-note', null, '(the folder’s own key)')
      : h('bdi.node-name', { title: entry.text }, entry.name);
  return entry.folder
    ? [icon('chevron'), icon('folder'), name]
    : [h('span.icon'), icon('key'), name];
}

// Sets only the ARIA attributes that differ, since each write makes the browser style the row
// again.
function update(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (element.getAttribute(`aria-${name}`) !== String(value))
      element.setAttribute(`aria-${name}`, value);
  }
}

function flash(element) {
  if (!element || element.classList.contains('changed')) return;
  element.classList.add('changed');
  setTimeout(() => element.classList.remove('changed'), 1500);
}
