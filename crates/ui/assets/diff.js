// Compares two lists of lines with Myers' algorithm.

// Beyond so many changed lines, the differing middle counts as replaced. This bounds time and
// memory.
const EDITS_MAX = 1000;

// The lengths of the beginning and of the end that two lists or strings share.
export function commonEnds(a, b) {
  const shorter = Math.min(a.length, b.length);
  let [head, tail] = [0, 0];
  while (head < shorter && a[head] === b[head]) head += 1;
  while (head + tail < shorter && a.at(-1 - tail) === b.at(-1 - tail)) tail += 1;
  return [head, tail];
}

// Returns the lines of both lists in order, each as `{ change, text, before, after }`. `change` is
// `same`, `removed` or `added`; `before` and `after` are the line's numbers in the lists that have
// it.
export function diffLines(old, now) {
  const [head, tail] = commonEnds(old, now);
  const [a, b] = [old.slice(head, old.length - tail), now.slice(head, now.length - tail)];
  const middle = shortestEdit(a, b) ?? [...a.map(() => 'removed'), ...b.map(() => 'added')];
  let [before, after] = [0, 0];
  return [...Array(head).fill('same'), ...middle, ...Array(tail).fill('same')].map((change) => {
    if (change === 'added') return { change, text: now[after], after: ++after };
    if (change === 'removed') return { change, text: old[before], before: ++before };
    return { change, text: old[before], before: ++before, after: ++after };
  });
}

// The changes that turn `a` into `b`, or null if they are too many.
function shortestEdit(a, b) {
  // `rounds[edits][i]` is how far into `a` a path of so many edits gets, `i` of which are removals.
  const rounds = [];
  for (let edits = 0; edits <= EDITS_MAX; edits += 1) {
    const reach = new Int32Array(edits + 1);
    const last = rounds.at(-1);
    rounds.push(reach);
    for (let i = 0; i <= edits; i += 1) {
      let x = last ? step(last, i).x : 0;
      let y = x - (2 * i - edits);
      while (x < a.length && y < b.length && a[x] === b[y]) [x, y] = [x + 1, y + 1];
      reach[i] = x;
      if (x >= a.length && y >= b.length) return trace(rounds, i);
    }
  }
  return null;
}

// The better way to extend the paths of the last round to one with `i` removals.
function step(last, i) {
  const isAddition = i === 0 || (i < last.length && last[i - 1] < last[i]);
  return isAddition
    ? { change: 'added', x: last[i], from: i }
    : { change: 'removed', x: last[i - 1] + 1, from: i - 1 };
}

function trace(rounds, removals) {
  const changes = [];
  for (let edits = rounds.length - 1, i = removals; edits >= 0; edits -= 1) {
    const { change, x, from } = edits > 0 ? step(rounds[edits - 1], i) : { x: 0 };
    for (let same = rounds[edits][i] - x; same > 0; same -= 1) changes.push('same');
    if (change) changes.push(change);
    i = from;
  }
  return changes.reverse();
}
