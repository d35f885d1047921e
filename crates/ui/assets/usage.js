// What fills the database. Measuring reads every value, so it happens only on request.

import { fill, h } from './dom.js';
import { progressView } from './folder-reports.js';
import { bytes, moment, number, percent, plural } from './format.js';
import { entryLink, shortText } from './heading.js';
import { showBlanks } from './keyname.js';
import { frame, tile } from './screen.js';
import { latest } from './tasks.js';
import { bar, button, card, choice, empty, failure, note, table } from './widgets.js';

const ORDERS = { bytes: 'Size', keys: 'Keys', writes: 'Writes' };
// A longer name would push the figures of its row out of sight.
const NAME_MAX = 80;

// Measures, and shows the progress in `area`. Returns the result; or null if it has failed, which
// `area` then says. Only the order `writes` needs the history, which is expensive to read.
export async function measure(app, request, order, area, signal) {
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
    for await (const line of app.api.stream(
      'usage',
      { ...request, history: order === 'writes' },
      {
        signal: AbortSignal.any([signal, stop.signal]),
      },
    )) {
      if (line.type === 'usage') return { ...line, time: Date.now() };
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

export const measuredAt = ({ time, revision }) =>
  `Measured on ${moment(time)}, at revision ${revision}.`;

// The table of the largest folders and keys below `prefix`, and the switch for its order. That calls
// `remeasure` for an order that `usage` lacks.
export function ranking(usage, prefix, firstOrder, remeasure) {
  const element = h('div.usage');
  const writesHint = usage.writes_since
    ? `Writes are the puts and deletions in the history, from revision ${usage.writes_since} on, and are ranked by the bytes written. They include deleted keys.`
    : 'Writes count since the creation of each key. Rank by writes to see what fills the history, deleted keys included.';
  function draw(order) {
    if (order === 'writes' && !usage.writes_since) {
      remeasure(order);
      return;
    }
    const score = order === 'writes' ? 'written' : order;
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
            (row) => bar('accent', row[score] / usage.total[score]),
            'share',
          ],
          ['Size', (row) => bytes(row.bytes), 'number tight'],
          ['Keys', (row) => number(row.keys), 'number tight'],
          ['Writes', (row) => number(row.writes), 'number tight'],
          ...(usage.writes_since ? [['Written', (row) => bytes(row.written), 'number tight']] : []),
        ],
        rows,
      ),
      h('p.aside', null, writesHint),
    );
  }
  draw(firstOrder);
  return { element, order: choice('Rank by', ORDERS, firstOrder, draw) };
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
  async function run(order) {
    const usage = await measure(app, { prefix: '' }, order, content, restart());
    if (usage) fill(content, report(usage, ranking(usage, '', order, run)));
  }
  return frame(
    'Usage',
    button('Measure', () => run('bytes'), 'primary'),
    content,
  );
}

function report(usage, { element, order }) {
  return [
    h('p.muted', null, measuredAt(usage)),
    usage.restricted && note('plain', 'Only the keys that you may read are counted.'),
    tiles(usage),
    usage.quotas?.prefixes.length > 0 && quotaCard(usage.quotas),
    card('Largest folders and keys', order, element),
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
        'Rank by writes to see its source. Compacting turns history into free space.',
      ),
    file && part('Free space', file.free, 'Defragmenting reclaims it.'),
  );
}
