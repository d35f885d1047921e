// Draws the preview, the progress and the outcome of an operation on a folder.

import { changeView } from './change.js';
import { fill, h } from './dom.js';
import { number, plural } from './format.js';
import { Reader } from './reader.js';
import { latest } from './tasks.js';
import { badge, choice, empty, mono, note, table } from './widgets.js';

const ACTIONS = {
  create: ['New', 'good'],
  update: ['Update', 'accent'],
  same: ['Same value', 'plain'],
  conflict: ['Conflict', 'warn'],
  delete: ['Delete', 'bad'],
  export: ['Export', 'plain'],
};
const PHASES = {
  preview: 'Reading the keys',
  check: 'Checking that nothing has changed',
  write: 'Writing',
  export: 'Exporting',
  usage: 'Reading the keys',
};
const TONES = { done: 'good', conflict: 'warn', cancelled: 'warn', failed: 'bad' };

export function progressView(firstPhase) {
  const [phaseText, count] = [
    h('span', { role: 'status' }, PHASES[firstPhase]),
    h('span.muted.push.number'),
  ];
  const bar = h('progress', { 'aria-label': 'Progress' });
  function show({ phase, done, total }) {
    if (phaseText.textContent !== PHASES[phase]) fill(phaseText, PHASES[phase]);
    fill(count, total > 0 ? `${number(done)} of ${number(total)}` : number(done));
    if (total > 0) Object.assign(bar, { max: total, value: done });
  }
  return { element: h('div', null, h('div.row', null, phaseText, count), bar), show };
}

// A scrolling table of the first `items` of `total`.
function sample(label, columns, items, total) {
  const rest =
    total > items.length && h('p.aside', null, `and ${number(total - items.length)} more`);
  return h(
    'div.sample.boxed',
    { role: 'region', 'aria-label': label, tabindex: 0 },
    table(label, columns, items),
    rest,
  );
}

// Lists the conflicts, and shows what overwriting would do to the chosen one.
function conflictsView(app, { conflicts, counts, operation, plan, revision }, signal) {
  const area = h('div.stack');
  const choose = latest(signal);
  function show(item) {
    const current = choose();
    const { key, text } = item.target ?? item;
    const source = operation === 'import' ? 'imported' : 'value';
    const sides = [
      ['value', { revision }],
      [source, { key: item.key, plan, revision }],
    ];
    const change = changeView(new Reader(app, atob(key), current), sides, current);
    fill(
      area,
      h('h3', null, 'Overwriting would change ', mono(text), ' like this'),
      change.element,
    );
  }
  const link = (item) =>
    h(
      'button.link',
      { type: 'button', onclick: () => show(item) },
      mono((item.target ?? item).text),
    );
  show(conflicts[0]);
  return [sample('Conflicts', [['Conflicting key', link]], conflicts, counts.conflict), area];
}

// `onchoose` gets `skip` or `overwrite` when the user decides about the conflicts.
export function previewView(app, preview, onchoose, signal) {
  const { keys, counts, revision } = preview;
  if (keys === 0) return empty('There are no keys');
  const hasTargets = preview.sample.some((item) => item.target && item.target.key !== item.key);
  const columns = [
    ['Key', (item) => mono(item.text)],
    ...(hasTargets ? [['Becomes', (item) => mono((item.target ?? item).text)]] : []),
    ['Action', (item) => badge(...ACTIONS[item.action]), 'tight'],
  ];
  const totals = Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(([action, count]) => badge(`${ACTIONS[action][0]}: ${number(count)}`, ACTIONS[action][1]));
  return [
    h(
      'div.row',
      { role: 'status' },
      h('h3', null, `${plural(keys, 'key')} at revision ${revision}`),
      h('div.row.push', null, totals),
    ),
    preview.notes.map((text) => note(counts.conflict > 0 ? 'warn' : 'plain', text)),
    counts.conflict > 0 && [
      conflictsView(app, preview, signal),
      choice(
        'What happens to conflicts',
        { skip: 'Keep their current values', overwrite: 'Overwrite them' },
        null,
        onchoose,
        'options',
      ),
    ],
    sample('Preview', columns, preview.sample, keys),
  ];
}

export function outcomeView({ state, message, changed }) {
  const summary = note(TONES[state], message);
  summary.role = 'alert';
  return [
    summary,
    changed.length > 0 &&
      sample('Changed keys', [['Changed since the preview', (key) => mono(key.text)]], changed, 0),
  ];
}
