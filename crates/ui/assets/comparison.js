// Shows the differences between two values: the changed lines, with a few unchanged lines around
// them.

import { commonEnds, diffLines } from './diff.js';
import { h } from './dom.js';
import { plural, visible } from './format.js';
import { gutter, highlight, listing, pieces, splitLines } from './highlight.js';
import { note, secretNote } from './widgets.js';

const CONTEXT = 3;
// The unchanged characters that are shown of a long line, and on each side of a change within it.
const CONTEXT_LENGTH = 300;
const TAGS = { same: 'code', removed: 'del', added: 'ins' };

// Compares two values, each with `content`, `kind` and `cut` as the route `value` returns them. If
// one is a secret, neither is shown, and a button calls `reveal`.
export function compareValues(old, now, reveal) {
  if (old.hidden || now.hidden) return secretNote(old.hidden ? old : now, reveal);
  const rows = diffLines(splitLines(old.content), splitLines(now.content));
  const isCut = old.cut || now.cut;
  if (rows.every((row) => row.change === 'same')) {
    if (isCut)
      return note(
        'plain',
        'The beginnings are the same. The values are too large to compare in full.',
      );
    return note(
      'plain',
      old.source === now.source
        ? 'The values are identical.'
        : 'The values differ only in white space.',
    );
  }
  pairUp(rows);
  return [
    isCut && note('plain', 'Only the beginnings of these large values are compared.'),
    listing('Comparison', fold(rows).map(abridge).flatMap(pieces), (row) => draw(row, now.kind)),
  ];
}

// Where a run of lines is replaced by as many, gives each line its counterpart as `partner`.
function pairUp(rows) {
  const runEnd = (start, change) => {
    let end = start;
    while (rows[end]?.change === change) end += 1;
    return end;
  };
  for (let start = 0; start < rows.length;) {
    const middle = runEnd(start, 'removed');
    const end = runEnd(middle, 'added');
    for (let i = 0; middle - start === end - middle && start + i < middle; i += 1) {
      const [removed, added] = [rows[start + i], rows[middle + i]];
      [removed.partner, added.partner] = [added.text, removed.text];
    }
    start = Math.max(end, start + 1);
  }
}

// Replaces each run of lines far from any change with one row that counts them.
function fold(rows) {
  const shown = [];
  rows.forEach((row, index) => {
    const isNear = rows
      .slice(Math.max(0, index - CONTEXT), index + CONTEXT + 1)
      .some(({ change }) => change !== 'same');
    if (isNear) shown.push(row);
    else if (shown.at(-1)?.folded) shown.at(-1).folded += 1;
    else shown.push({ folded: 1, text: '' });
  });
  return shown;
}

// Leaves out the unchanged parts of a long line, which would push the changes out of sight.
function abridge(row) {
  const { text, partner, change } = row;
  if (text.length <= 3 * CONTEXT_LENGTH) return row;
  if (change === 'same') return { ...row, text: `${text.slice(0, CONTEXT_LENGTH)}…` };
  if (partner === undefined) return row;
  const [head, tail] = commonEnds(text, partner).map((count) => count - CONTEXT_LENGTH);
  const middle = (line) =>
    (head > 0 ? '…' : '') +
    line.slice(Math.max(0, head), line.length - Math.max(0, tail)) +
    (tail > 0 ? '…' : '');
  return { ...row, text: middle(text), partner: middle(partner) };
}

function draw(row, kind) {
  if (row.folded) return h('div.line.folded', null, plural(row.folded, 'unchanged line'));
  const content =
    row.partner === undefined ? highlight(row.text, kind) : markChange(row.text, row.partner);
  return h(
    `div.line.${row.change}`,
    null,
    gutter(row.before),
    gutter(row.after),
    h(TAGS[row.change], null, content),
  );
}

// Marks the words of `text` between the beginning and the end that it shares with `partner`.
function markChange(text, partner) {
  const [mine, theirs] = [text, partner].map((line) => line.match(/\w+|./gsu) ?? []);
  const [head, tail] = commonEnds(mine, theirs);
  const part = (from, to) => visible(mine.slice(from, to).join(''));
  return [part(0, head), h('mark', null, part(head, mine.length - tail)), part(mine.length - tail)];
}
