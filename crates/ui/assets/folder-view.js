// One folder: its actions, its entries with their sizes on request, and the latest changes below
// it.

import { fill, h, refill } from './dom.js';
import { deleteFolder, exportFolder, importFolder, transferFolder } from './folder-dialogs.js';
import { bytes, number, plural } from './format.js';
import { entryLink, heading } from './heading.js';
import { createKey } from './key-dialogs.js';
import { latest, serial, sleep } from './tasks.js';
import { measure, measuredAt, ranking } from './usage.js';
import { badge, button, empty, failure, loading, table } from './widgets.js';

const ROWS = 12;
// Each click on Show more adds these rows, up to the most that the server sends at once.
const MORE_ROWS = 100;
const ROWS_MAX = 1000;
const RELOAD_INTERVAL = 1000;

export function folderView(app, prefix, signal) {
  const [contents, changes] = [h('div.boxed', null, loading()), h('div.boxed')];
  const counted = h('span.muted', { role: 'status' });

  const sizes = h('div.stack.problem');
  const newMeasurement = latest(signal);
  let rows = ROWS;

  const load = serial(async () => {
    try {
      const page = await firstEntries(app.api, prefix, rows, signal);
      refill(contents, contentsView(page, prefix, rows < ROWS_MAX && showMore));
    } catch (error) {
      if (!signal.aborted) refill(contents, failure(error, load));
    }
  });
  const reload = serial(() => load().then(() => sleep(RELOAD_INTERVAL)));
  function showMore() {
    rows = Math.min(ROWS_MAX, rows + MORE_ROWS);
    load();
  }
  async function showSizes(rank = 'bytes') {
    const request = { prefix: btoa(prefix), depth: prefix === '' ? 2 : 1, limit: MORE_ROWS };
    const usage = await measure(app, request, rank, sizes, newMeasurement());
    if (!usage) return;
    const { element, order } = ranking(usage, prefix, rank, showSizes);
    const total = `${bytes(usage.total.bytes)} in ${plural(usage.total.keys, 'key')}. ${measuredAt(usage)}`;
    fill(
      sizes,
      h(
        'div.row',
        null,
        h('h2', null, 'Largest entries'),
        h('span.muted', null, total),
        h('div.push', null, order),
      ),
      h('div.boxed', null, element),
    );
  }
  const drawChanges = () => refill(changes, changesView(app.live, prefix));
  function update() {
    drawChanges();
    reload();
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
    app.canWrite &&
      prefix !== '' && [
        button('Copy', () => transferFolder(app, 'copy', prefix)),
        button('Rename', () => transferFolder(app, 'rename', prefix)),
      ],
    button('Export', () => exportFolder(app, prefix)),
    app.canWrite && button('Import', () => importFolder(app, prefix)),
    app.canWrite && prefix !== '' && button('Delete', () => deleteFolder(app, prefix), 'danger'),
  );
  app.live.on(
    'changes',
    (list) => list.some(({ key }) => key.startsWith(prefix)) && update(),
    signal,
  );
  app.live.on('reset', update, signal);
  app.live.on('recent', drawChanges, signal);
  update();
  return [
    heading(prefix, actions),
    sizes,
    h(
      'div.row',
      null,
      h('h2', null, 'Contents'),
      h(
        'div.row.push',
        null,
        counted,
        button('Count all keys', count, 'small'),
        button('Show sizes', () => showSizes(), 'small'),
      ),
    ),
    contents,
    h('h2', null, 'Recent changes'),
    changes,
  ];
}

// If all keys are in one folder, as they usually are in `/`, the root shows the entries of that
// folder.
async function firstEntries(api, prefix, count, signal) {
  const page = await list(api, btoa(prefix), count, signal);
  const [only, second] = page.entries;
  if (prefix !== '' || !only?.folder || second || page.cursor) return page;
  const inner = await list(api, only.key, count, signal);
  return { ...inner, entries: inner.entries.map((entry) => ({ ...entry, name: entry.text })) };
}

// The server ends a page early if it takes long, so `count` entries may need several.
async function list(api, prefix, count, signal) {
  const entries = [];
  let cursor;
  do {
    const page = await api.call('list', { prefix, cursor, limit: count - entries.length }, signal);
    entries.push(...page.entries);
    ({ cursor } = page);
  } while (cursor && entries.length < count);
  return { entries, cursor };
}

function contentsView({ entries, cursor }, prefix, showMore) {
  if (entries.length === 0 && !cursor)
    return empty(
      prefix === '' ? 'Nothing here yet' : 'This folder has no keys',
      'A folder is the part of a key’s name up to a slash.',
    );
  const columns = [
    [
      'Name',
      (entry) =>
        entryLink(entry.folder ? 'folder' : 'key', atob(entry.key), entry.name || entry.text),
    ],
    ['Version', (entry) => entry.version && number(entry.version), 'number tight'],
    ['Revision', (entry) => entry.mod_revision && String(entry.mod_revision), 'number tight'],
  ];
  const rest = showMore
    ? button('Show more entries', showMore, 'more')
    : h('p.aside', null, 'These are the first entries. The tree and the search have the rest.');
  return [table('Contents', columns, entries), cursor && rest];
}

function changesView({ recent }, prefix) {
  const changes = recent.filter(({ key }) => key.startsWith(prefix)).slice(0, ROWS);
  if (changes.length === 0) return h('p.aside', null, 'None among the cluster’s last changes.');
  const kind = ({ deleted, version }) =>
    deleted
      ? badge('Deleted', 'bad')
      : version === 1
        ? badge('Created', 'good')
        : badge('Changed', 'accent');
  const columns = [
    ['Key', (change) => entryLink('key', change.key, change.text)],
    ['Change', kind, 'tight'],
    ['Revision', (change) => String(change.mod_revision), 'number tight'],
  ];
  return table('Recent changes', columns, changes);
}
