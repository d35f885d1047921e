// Shows the differences between two values: the changed lines, with a few unchanged lines around
// them.

import { diffLines } from './diff.js';
import { h } from './dom.js';
import { plural, visible } from './format.js';
import { gutter, highlight, listing, pieces, splitLines } from './highlight.js';
import { note, secretNote } from './widgets.js';

const CONTEXT = 3;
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
    listing('Comparison', fold(rows).flatMap(pieces), (row) => draw(row, now.kind)),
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
  const shorter = Math.min(mine.length, theirs.length);
  let [head, tail] = [0, 0];
  while (head < shorter && mine[head] === theirs[head]) head += 1;
  while (head + tail < shorter && mine.at(-1 - tail) === theirs.at(-1 - tail)) tail += 1;
  const part = (from, to) => visible(mine.slice(from, to).join(''));
  return [part(0, head), h('mark', null, part(head, mine.length - tail)), part(mine.length - tail)];
}
