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
  unknown: 'No older version was found.',
};

// `current` returns the key's present value or null, `onwrite` is called after a restore, and
// `onreveal` when the user asks for a secret.
export function historyView(app, reader, { current, onwrite, onreveal }, signal) {
  let versions = [];
  let [deleted, next, end] = [];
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

  const load = serial(async () => {
    const isOlder = wantsOlder && Boolean(next);
    wantsOlder = false;
    try {
      const page = await app.api.call(
        'history',
        { key: btoa(reader.key), revision: isOlder ? next : undefined },
        signal,
      );
      // A new first page that reaches the loaded versions keeps the older ones among them.
      const overlap = isOlder
        ? -1
        : versions.findIndex(
            (version) => version.mod_revision === page.versions.at(-1)?.mod_revision,
          );
      if (!isOlder) deleted = page.deleted;
      if (overlap < 0) ({ next, end } = page);
      versions = isOlder
        ? [...versions, ...page.versions]
        : [...page.versions, ...(overlap < 0 ? [] : versions.slice(overlap + 1))];
    } catch (error) {
      if (!signal.aborted) refill(problem, failure(error, load));
      return;
    }
    fill(problem);
    if (!chosen.isFixed)
      Object.assign(chosen, {
        to: versions[0]?.mod_revision,
        from: (versions[1] ?? versions[0])?.mod_revision,
      });
    draw();
    if (isOlder && !next) list.querySelector('tr:last-child input')?.focus();
    compare();
  });

  function radio(side, { mod_revision: revision }) {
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
    if (versions.length === 0) {
      refill(
        list,
        empty(
          'No versions',
          end === 'compacted'
            ? 'The key’s history has been compacted.'
            : 'The cluster has no record of this key.',
        ),
      );
      return;
    }
    const columns = [
      ['From', (version) => radio('from', version), 'tight'],
      ['To', (version) => radio('to', version), 'tight'],
      ['Version', (version) => number(version.version), 'number tight'],
      ['Revision', (version) => String(version.mod_revision), 'number tight'],
      ['Size', (version) => bytes(version.size), 'number tight'],
      [h('span.unseen', null, 'Action'), action, 'number'],
    ];
    const older = () => {
      wantsOlder = true;
      load();
    };
    refill(
      list,
      deleted && h('p.aside', null, badge('Deleted', 'bad'), ` at revision ${deleted}`),
      h('div.versions-rows', null, table('Versions', columns, versions)),
      next ? button('Show older versions', older, 'more') : h('p.aside', null, ENDS[end]),
    );
  }

  function single(value) {
    if (value.size === 0) return empty('The value is empty');
    return value.hidden ? secretNote(value, onreveal) : codeView(value.content, value.kind);
  }

  async function compare() {
    const { from, to } = chosen;
    const selection = `${from} ${to} ${reader.isRevealed}`;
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

  load();
  return { element: [problem, list, result], reload: load };
}
