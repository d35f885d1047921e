// The versions of a key, and the comparison of two of them.

import { compareValues } from './comparison.js';
import { fill, h, refill } from './dom.js';
import { bytes, number } from './format.js';
import { codeView } from './highlight.js';
import { restoreKey } from './key-dialogs.js';
import { latest, serial } from './tasks.js';
import { badge, button, empty, failure, loading, secretNote, table } from './widgets.js';

const ENDS = {
  created: 'The history begins with the key’s creation.',
  compacted: 'Older versions have been compacted.',
};

// Pages are loaded unasked until there are this many entries.
const ENTRIES_MIN = 20;

// `current` returns the key's present value or null, and `onwrite` is called after a restore.
export function historyView(app, reader, { current, onwrite }, signal) {
  const onreveal = () => reader.reveal();
  // The versions and the deletions up to `newest`, the newest first.
  let entries = [];
  let [newest, next, end] = [];
  // The revisions to compare. They follow the two newest versions until the user chooses.
  const chosen = { from: 0, to: 0, isFixed: false };
  let shown = '';
  let wantsOlder = false;
  const [problem, list, result] = [
    h('div.problem'),
    h('div.versions.boxed', null, loading()),
    h('div.panel'),
  ];
  const newComparison = latest(signal);

  const readPage = (request) =>
    app.api.call('history', { key: btoa(reader.key), ...request }, signal);

  async function loadNewer() {
    const page = await readPage({ after: newest });
    newest = page.revision;
    if (page.end === 'known') entries = [...page.entries, ...entries];
    else ({ entries, next, end } = page);
    update();
  }

  async function loadOlder() {
    const page = await readPage({ revision: next });
    entries = [...entries, ...page.entries];
    ({ next, end } = page);
    update();
  }

  const load = serial(async () => {
    const isOlder = wantsOlder && Boolean(next);
    wantsOlder = false;
    try {
      await (isOlder ? loadOlder() : loadNewer());
      while (next && entries.length < ENTRIES_MIN) await loadOlder();
    } catch (error) {
      if (!signal.aborted) refill(problem, failure(error, load));
      return;
    }
    if (isOlder && !next) [...list.querySelectorAll('input')].at(-1)?.focus();
  });

  function update() {
    fill(problem);
    const versions = entries.filter(({ deleted }) => !deleted);
    if (!chosen.isFixed)
      Object.assign(chosen, {
        to: versions[0]?.mod_revision,
        from: (versions[1] ?? versions[0])?.mod_revision,
      });
    draw();
    compare();
  }

  function radio(side, { mod_revision: revision, deleted }) {
    if (deleted) return null;
    const onchange = () => {
      Object.assign(chosen, { [side]: revision, isFixed: true });
      compare();
    };
    const label = `Compare ${side} revision ${revision}`;
    return h('input', {
      type: 'radio',
      name: side,
      'aria-label': label,
      'data-id': label,
      checked: chosen[side] === revision,
      onchange,
    });
  }

  function action(version) {
    if (version.deleted) return badge('Deleted', 'bad');
    if (version.mod_revision === current()?.mod_revision) return badge('Current', 'good');
    if (!app.canWrite) return null;
    const restore = button(
      'Restore this version',
      () => restoreKey(app, reader, version, current(), onwrite),
      'small',
    );
    restore.dataset.id = `restore ${version.mod_revision}`;
    return restore;
  }

  function draw() {
    if (entries.length === 0) {
      refill(
        list,
        empty(
          'No versions',
          end === 'compacted'
            ? 'The key has had no value since the last compaction.'
            : 'The cluster has no record of this key.',
        ),
      );
      return;
    }
    const columns = [
      ['From', (version) => radio('from', version), 'tight'],
      ['To', (version) => radio('to', version), 'tight'],
      ['Version', (version) => !version.deleted && number(version.version), 'number tight'],
      ['Revision', (version) => String(version.mod_revision), 'number tight'],
      ['Size', (version) => !version.deleted && bytes(version.size), 'number tight'],
      [h('span.unseen', null, 'Action'), action, 'number'],
    ];
    const older = () => {
      wantsOlder = true;
      load();
    };
    refill(
      list,
      h('div.versions-rows', null, table('Versions', columns, entries)),
      next && entries.length >= ENTRIES_MIN
        ? button('Show older versions', older, 'more')
        : h('p.aside', null, next ? 'Looking for older versions…' : ENDS[end]),
    );
  }

  function single(value) {
    if (value.size === 0) return empty('The value is empty');
    return value.hidden ? secretNote(value, onreveal) : codeView(value.content, value.kind);
  }

  async function compare() {
    const { from, to } = chosen;
    const selection = `${from} ${to}`;
    if (shown === selection) return;
    shown = selection;
    const comparisonSignal = newComparison();
    if (!to) {
      fill(result);
      return;
    }
    try {
      const [old, now = old] = await Promise.all(
        [...new Set([from, to])].map((revision) => reader.read(revision, comparisonSignal)),
      );
      comparisonSignal.throwIfAborted();
      if (from === to) fill(result, h('h2', null, `Revision ${to}`), single(old));
      else
        fill(
          result,
          h('h2', null, `Changes from revision ${from} to ${to}`),
          compareValues(old, now, onreveal),
        );
    } catch (error) {
      if (comparisonSignal.aborted) return;
      shown = '';
      fill(result, failure(error, compare));
    }
  }

  // Removes the values at once, and reads them again.
  function redraw() {
    shown = '';
    fill(result);
    compare();
  }

  load();
  return { element: [problem, list, result], reload: load, redraw };
}
