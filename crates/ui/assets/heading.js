// The heading of a key or folder: links to the folders above it, its name, and its actions. Also
// the link to one.

import { h, icon } from './dom.js';
import { ancestors, link, toText } from './keyname.js';

// A key can be a megabyte long, or have thousands of slashes.
const NAME_MAX = 300;
const END_LENGTH = 16;
const FOLDERS_MAX = 20;

// A long key loses its middle, because similar keys most often differ at the end.
export function shortText(key, max = NAME_MAX) {
  if (key.length <= max) return toText(key);
  const end = key.slice(-END_LENGTH).replace(/^[\x80-\xbf]{1,3}/, '');
  return `${toText(key.slice(0, max - END_LENGTH))}…${toText(end)}`;
}

export function heading(key, actions) {
  const folders = ancestors(key).slice(0, FOLDERS_MAX);
  const crumb = (folder, index) =>
    h(
      'a',
      { href: link('folder', folder) },
      h('bdi.mono', null, shortText(folder.slice(folders[index - 1]?.length))),
    );
  const path =
    key === ''
      ? h('p.path', null, 'The whole cluster')
      : h(
          'nav.path',
          { 'aria-label': 'Folders above' },
          h('a', { href: link('folder', '') }, 'All keys'),
          folders.map(crumb),
        );
  const name =
    key === '' ? 'All keys' : h('bdi.mono', null, shortText(key.slice(folders.at(-1)?.length)));
  return h('div.heading', null, h('div', null, path, h('h1', { tabindex: -1 }, name)), actions);
}

// `kind` is `key` or `folder`.
export const entryLink = (kind, key, text) =>
  h(
    'a.entry',
    { href: link(kind, key), 'data-id': btoa(key) },
    icon(kind),
    h('bdi.mono', null, text),
  );
