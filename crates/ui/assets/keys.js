// The screen of keys: the search and the tree on one side, and the selected key or folder on the
// other.

import { deletedKeysView } from './deleted.js';
import { fill, h, icon } from './dom.js';
import { folderView } from './folder-view.js';
import { keyView } from './key-view.js';
import { link, readLink } from './keyname.js';
import { readSearch } from './search.js';
import { latest, sleep } from './tasks.js';
import { Tree } from './tree.js';

// A search within names reads all keys, so it waits until the typing pauses.
const DEBOUNCE_DELAY = 250;
const HINT =
  'Text is found anywhere in a name, unless it begins with / or ^. An asterisk matches any characters.';
const VALUE_HINT = 'Text is found anywhere in a value. An asterisk matches any characters.';

const searchInput = (label, placeholder, title) =>
  h('input', {
    type: 'search',
    'aria-label': label,
    placeholder,
    title,
    spellcheck: 'false',
    autocomplete: 'off',
  });

export function keysScreen(app) {
  const tree = new Tree(app.api, (kind, key) => {
    location.hash = link(kind, key);
  });
  const input = searchInput('Search the names of keys', 'Part of a name, or /prefix', HINT);
  const valueInput = searchInput('Search the values', 'Part of a value', VALUE_HINT);
  const fields = h(
    'div',
    { role: 'search' },
    h('div.search', null, icon('search'), input, h('kbd', { 'aria-hidden': true }, '/')),
    h('div.search', null, icon('key'), valueInput),
  );
  const detail = h('section.detail', { 'aria-label': 'Selection' });
  const deleted = h('div');
  const side = h(
    'section.side',
    { 'aria-label': 'Key tree' },
    fields,
    tree.summary,
    tree.element,
    deleted,
  );
  const element = h('div.keys', null, side, detail);

  // The search text is a part of a value.
  function mask() {
    valueInput.type = app.privacy.hidesAll ? 'password' : 'search';
  }
  app.privacy.addEventListener('change', mask);
  mask();

  const newSearch = latest();
  const read = () => readSearch(input.value, valueInput.value);
  async function search() {
    const [query, signal] = [read(), newSearch()];
    const isOfNames = input.value !== '' && query.valueParts.length === 0;
    fill(deleted, isOfNames && deletedKeysView(app.api, query, signal));
    if (query.parts.length > 0 && query.valueParts.length === 0) await sleep(DEBOUNCE_DELAY);
    if (!signal.aborted) await tree.search(query, signal);
  }
  fields.addEventListener('input', search);
  fields.addEventListener('keydown', (event) => {
    if (event.key !== 'ArrowDown' && event.key !== 'Enter') return;
    event.preventDefault();
    const { parts, valueParts } = read();
    if (event.key === 'Enter' && parts.length + valueParts.length > 0)
      search().then(() => tree.proceed());
    else tree.focus();
  });
  document.addEventListener('keydown', (event) => {
    if (
      event.key !== '/' ||
      event.ctrlKey ||
      event.metaKey ||
      !element.isConnected ||
      event.target.closest('input, select, dialog')
    )
      return;
    event.preventDefault();
    input.focus();
    input.select();
  });
  // While another screen is shown, the tree asks for nothing and catches up later.
  let isBehind = false;
  const whenShown = (update) => (changes) => {
    if (element.isConnected) update(changes);
    else isBehind = true;
  };
  app.live.on(
    'changes',
    whenShown((changes) => tree.apply(changes)),
  );
  app.live.on(
    'reset',
    whenShown(() => tree.reload()),
  );
  app.live.on('state', ({ error }) => !error && element.isConnected && tree.retry());

  function show(query, signal) {
    const { kind, key } = readLink(query);
    const hadFocus = detail.contains(document.activeElement);
    fill(
      detail,
      kind === 'key' && key !== '' ? keyView(app, key, signal) : folderView(app, key, signal),
    );
    if (hadFocus) detail.querySelector('h1').focus();
    tree.select(kind, key);
    if (isBehind) tree.reload();
    isBehind = false;
  }
  return { element, show };
}
