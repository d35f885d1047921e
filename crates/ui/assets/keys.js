// The screen of keys: the search and the tree on one side, and the selected key or folder on the other.

import { fill, h, icon } from './dom.js';
import { folderView } from './folder-view.js';
import { plural } from './format.js';
import { keyView } from './key-view.js';
import { fromText, link, readLink } from './keyname.js';
import { serial } from './tasks.js';
import { Tree } from './tree.js';

export function keysScreen(app) {
  const tree = new Tree(app.api, (kind, key) => { location.hash = link(kind, key); });
  const found = h('p.found', { role: 'status' });
  const input = h('input', { type: 'search', 'aria-label': 'Search by prefix', placeholder: 'Search by prefix', spellcheck: 'false', autocomplete: 'off' });
  const detail = h('section.detail', { 'aria-label': 'Selection' });
  const side = h('section.side', { 'aria-label': 'Key tree' }, h('div.search', { role: 'search' }, icon('search'), input, h('kbd', { 'aria-hidden': true }, '/')), found, tree.element);
  const element = h('div.keys', null, side, detail);

  const search = serial(async () => {
    const { route, entries, cursor, error } = await tree.search(fromText(input.value));
    fill(found, route === 'search' && !error && `${cursor === null ? '' : 'At least '}${plural(entries.length, 'key')}`);
  });
  input.addEventListener('input', search);
  input.addEventListener('keydown', (event) => {
    if (event.key !== 'ArrowDown' && event.key !== 'Enter') return;
    event.preventDefault();
    tree.focus();
  });
  document.addEventListener('keydown', (event) => {
    if (event.key !== '/' || event.ctrlKey || event.metaKey || !element.isConnected || event.target.closest('input, select, dialog')) return;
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
  app.live.on('changes', whenShown((changes) => tree.apply(changes)));
  app.live.on('reset', whenShown(() => tree.reload()));
  app.live.on('state', ({ error }) => !error && element.isConnected && tree.retry());

  function show(query, signal) {
    const { kind, key } = readLink(query);
    const hadFocus = detail.contains(document.activeElement);
    fill(detail, kind === 'key' && key !== '' ? keyView(app, key, signal) : folderView(app, key, signal));
    if (hadFocus) detail.querySelector('h1').focus();
    tree.select(kind, key);
    if (isBehind) tree.reload();
    isBehind = false;
  }
  return { element, show };
}
