// One folder: its actions, its first entries, and the latest changes below it.

import { fill, h, icon, refill } from './dom.js';
import { deleteFolder, exportFolder, importFolder, transferFolder } from './folder-dialogs.js';
import { number, plural } from './format.js';
import { heading } from './heading.js';
import { createKey } from './key-dialogs.js';
import { link } from './keyname.js';
import { serial, sleep } from './tasks.js';
import { badge, button, empty, failure, loading, mono, table } from './widgets.js';

const ROWS = 12;
const RELOAD_PAUSE = 1000;

export function folderView(app, prefix, signal) {
  const [contents, changes] = [h('div.boxed', null, loading()), h('div.boxed')];
  const counted = h('span.muted', { role: 'status' });

  const load = serial(async () => {
    try {
      refill(contents, contentsView(await firstEntries(app.api, prefix, signal), prefix));
    } catch (error) {
      if (!signal.aborted) refill(contents, failure(error, load));
    }
    await sleep(RELOAD_PAUSE);
  });
  const drawChanges = () => refill(changes, changesView(app.live.recent.filter(({ key }) => key.startsWith(prefix)).slice(0, ROWS)));
  function update() {
    drawChanges();
    load();
  }
  async function count() {
    fill(counted, 'Counting…');
    try {
      const { keys, revision } = await app.api.call('count', { prefix: btoa(prefix) }, signal);
      fill(counted, `${plural(keys, 'key')} at revision ${revision}`);
    } catch (error) {
      fill(counted, error.message);
    }
  }

  const actions = h(
    'div.row',
    null,
    app.canWrite && button('New key', () => createKey(app, prefix)),
    app.canWrite && prefix !== '' && [button('Copy', () => transferFolder(app, 'copy', prefix)), button('Rename', () => transferFolder(app, 'rename', prefix))],
    button('Export', () => exportFolder(app, prefix)),
    app.canWrite && button('Import', () => importFolder(app, prefix)),
    app.canWrite && prefix !== '' && button('Delete', () => deleteFolder(app, prefix), 'danger'),
  );
  app.live.on('changes', (list) => list.some(({ key }) => key.startsWith(prefix)) && update(), signal);
  app.live.on('reset', update, signal);
  update();
  return [
    heading(prefix, actions),
    h('div.row', null, h('h2', null, 'Contents'), h('div.row.push', null, counted, button('Count all keys', count, 'small'))),
    contents,
    h('h2', null, 'Recent changes'),
    changes,
  ];
}

// If all keys are in one folder, as they usually are in `/`, the root shows the entries of that folder.
async function firstEntries(api, prefix, signal) {
  const page = await api.call('list', { prefix: btoa(prefix), limit: ROWS }, signal);
  const [only, second] = page.entries;
  if (prefix !== '' || !only?.folder || second || page.cursor) return page;
  const inner = await api.call('list', { prefix: only.key, limit: ROWS }, signal);
  return { ...inner, entries: inner.entries.map((entry) => ({ ...entry, name: entry.text })) };
}

function entryLink(kind, key, text) {
  return h('a.entry', { href: link(kind, key), 'data-id': btoa(key) }, icon(kind), mono(text));
}

function contentsView({ entries, cursor }, prefix) {
  if (entries.length === 0 && !cursor) return empty(prefix === '' ? 'Nothing here yet' : 'This folder has no keys', 'A folder is the part of a key’s name up to a slash.');
  const columns = [
    ['Name', (entry) => entryLink(entry.folder ? 'folder' : 'key', atob(entry.key), entry.name || entry.text)],
    ['Version', (entry) => entry.version && number(entry.version), 'number tight'],
    ['Revision', (entry) => entry.mod_revision && String(entry.mod_revision), 'number tight'],
  ];
  return [table('Contents', columns, entries), cursor && h('p.aside', null, 'These are the first entries. The tree and the search have the rest.')];
}

function changesView(changes) {
  if (changes.length === 0) return h('p.aside', null, 'None since this page was opened.');
  const kind = ({ deleted, version }) => (deleted ? badge('Deleted', 'bad') : version === 1 ? badge('Created', 'good') : badge('Changed', 'accent'));
  const columns = [
    ['Key', (change) => entryLink('key', change.key, change.text)],
    ['Change', kind, 'tight'],
    ['Revision', (change) => String(change.mod_revision), 'number tight'],
  ];
  return table('Recent changes', columns, changes);
}
