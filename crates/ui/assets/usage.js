// What fills the database. Measuring reads every value, so it happens only on request.

import { fill, h } from './dom.js';
import { progressView } from './folder-reports.js';
import { bytes, number, percent, plural } from './format.js';
import { entryLink, shortText } from './heading.js';
import { showBlanks } from './keyname.js';
import { frame, tile } from './screen.js';
import { latest } from './tasks.js';
import { bar, button, card, choice, empty, failure, note, table } from './widgets.js';

const ORDERS = { bytes: 'Size', keys: 'Keys', writes: 'Writes' };
// A longer name would push the figures of its row out of sight.
const NAME_MAX = 80;

// Measures, and shows the progress in `area`. Returns the result; or null if it has failed, which
// `area` then says.
export async function measure(app, request, area, signal) {
  const stop = new AbortController();
  const progress = progressView('usage');
  fill(
    area,
    h(
      'div.measuring',
      null,
      progress.element,
      button('Stop', () => stop.abort(), 'small'),
    ),
  );
  try {
    for await (const line of app.api.stream('usage', request, {
      signal: AbortSignal.any([signal, stop.signal]),
    })) {
      if (line.type === 'usage') return line;
      progress.show(line);
    }
  } catch (error) {
    if (!signal.aborted)
      fill(
        area,
        stop.signal.aborted ? note('plain', 'The measurement was stopped.') : failure(error),
      );
  }
  return null;
}

// The table of the largest folders and keys below `prefix`, and the switch for its order.
export function ranking(usage, prefix) {
  const element = h('div.usage');
  function draw(order) {
    // A row's name leaves out what the row above it in the tree shows.
    const above = [prefix];
    const rows = usage[`by_${order}`].map((row) => {
      const key = (above[row.level + 1] = atob(row.key));
      return {
        ...row,
        key,
        name: shortText(key.slice(above[row.level].length), NAME_MAX) || row.text,
      };
    });
    const name = (row) => {
      const cell = h(
        'div.indented',
        null,
        entryLink(row.folder ? 'folder' : 'key', row.key, row.name),
      );
      cell.style.setProperty('--depth', row.level);
      return cell;
    };
    fill(
      element,
      table(
        'Largest folders and keys',
        [
          ['Folder or key', name],
          [
            h('span.unseen', null, 'Share'),
            (row) => bar('accent', row[order] / usage.total[order]),
            'share',
          ],
          ['Size', (row) => bytes(row.bytes), 'number tight'],
          ['Keys', (row) => number(row.keys), 'number tight'],
          ['Writes', (row) => number(row.writes), 'number tight'],
        ],
        rows,
      ),
    );
  }
  draw('bytes');
  return { element, order: choice('Rank by', ORDERS, 'bytes', draw) };
}

// This screen keeps its result while others are shown.
export function usageScreen(app) {
  const content = h(
    'div.cards',
    null,
    h(
      'div.card',
      null,
      empty(
        'See what fills the database',
        'Measuring reads every key with its value once, at one revision. It changes nothing.',
      ),
    ),
  );
  const restart = latest();
  async function run() {
    const usage = await measure(app, { prefix: '' }, content, restart());
    if (usage) fill(content, report(usage));
  }
  return frame('Usage', button('Measure', run, 'primary'), content);
}

function report(usage) {
  const { element, order } = ranking(usage, '');
  const hint = `At revision ${usage.revision}. Writes count since the creation of each key; each stays in the history until a compaction.`;
  return [
    usage.restricted && note('plain', 'Only the keys that you may read are counted.'),
    tiles(usage),
    usage.quotas?.prefixes.length > 0 && quotaCard(usage.quotas),
    usage.total.keys > 0 &&
      card('Largest folders and keys', order, element, h('p.aside', null, hint)),
  ];
}

function quotaCard({ prefixes, counting }) {
  const share = ({ bytes, keys, written }) =>
    Math.max(...[bytes, keys, written].map(({ used, limit }) => (limit ? used / limit : 0)));
  const amount = ({ used, limit }, show) => (limit ? `${show(used)} of ${show(limit)}` : '');
  const state = (row) => (!row.enforced ? 'Not enforced' : share(row) >= 1 ? 'Full' : '');
  const columns = [
    ['Prefix', (row) => showBlanks(row.prefix.slice(0, NAME_MAX))],
    [h('span.unseen', null, 'Share'), (row) => bar('accent', share(row)), 'share'],
    ['Size', (row) => amount(row.bytes, bytes), 'number tight'],
    ['Keys', (row) => amount(row.keys, number), 'number tight'],
    ['Written', (row) => amount(row.written, bytes), 'number tight'],
    ['State', state, 'tight'],
  ];
  return card(
    'Fullest quotas',
    null,
    h('div.usage', null, table('Fullest quotas', columns, prefixes)),
    counting && note('plain', 'The member is still counting the stored keys.'),
  );
}

function tiles({ total, file }) {
  const part = (name, size, remark) =>
    tile(name, bytes(size), `${percent(size / file.size)} of the file. ${remark}`);
  return h(
    'dl.tiles',
    null,
    file &&
      tile(
        'Database file',
        bytes(file.size),
        `At ${file.endpoint}${file.quota ? `, with a quota of ${bytes(file.quota)}` : ''}`,
      ),
    tile('Current keys and values', bytes(total.bytes), plural(total.keys, 'key')),
    file &&
      file.history_and_overhead !== null &&
      part(
        'History and overhead',
        file.history_and_overhead,
        'Compacting turns history into free space.',
      ),
    file && part('Free space', file.free, 'Defragmenting reclaims it.'),
  );
}
