// Shows a value with line numbers, and colours JSON and YAML. Long values appear in portions, so
// that they open at once.

import { h } from './dom.js';
import { visible } from './format.js';

const PORTION = { lines: 400, characters: 40_000 };
// A longer line is not coloured, which bounds the time that the patterns take.
const COLOURED_MAX = 2000;

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
const NUMBER = String.raw`-?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?`;
// The name of each group is the class of its text.
const JSON_TOKENS = new RegExp(
  String.raw`(?<name>${QUOTED}(?=\s*:))|(?<string>${QUOTED})|(?<literal>${NUMBER}|true|false|null)`,
  'g',
);
const YAML_TOKENS = new RegExp(
  [
    String.raw`(?<comment>(?<=^|\s)#.*)`,
    String.raw`(?<name>(?<=^[ -]*)[^\s#"'-][^:#]*(?=:(?:\s|$)))`,
    String.raw`(?<string>${QUOTED}|'[^']*')`,
    String.raw`(?<literal>(?<=[:-] )(?:${NUMBER}|true|false|null|~)(?=\s*(?:#|$)))`,
  ].join('|'),
  'g',
);
const TOKENS = { json: JSON_TOKENS, yaml: YAML_TOKENS, kubernetes: YAML_TOKENS };

// The text and coloured spans of one line of a value of this kind.
export function highlight(line, kind) {
  const text = visible(line);
  if (!TOKENS[kind] || text.length > COLOURED_MAX) return [text];
  const parts = [];
  let done = 0;
  for (const match of text.matchAll(TOKENS[kind])) {
    const [token] = Object.entries(match.groups).find(([, found]) => found !== undefined);
    parts.push(text.slice(done, match.index), h(`span.token-${token}`, null, match[0]));
    done = match.index + match[0].length;
  }
  return [...parts, text.slice(done)];
}

export const splitLines = (text) => (text === '' ? [] : text.replace(/\n$/, '').split('\n'));

// A scrolling region of `rows`, which have a `text`, each drawn by `draw`. A button adds the next
// portion.
export function listing(label, rows, draw) {
  const body = h('div.lines');
  const more = h('button.more', { type: 'button', onclick: add }, 'Show more');
  const region = h('div.listing', { role: 'region', 'aria-label': label, tabindex: 0 }, body, more);
  let next = 0;
  function add() {
    const last = Math.min(rows.length, next + PORTION.lines);
    for (let characters = 0; next < last && characters < PORTION.characters; next += 1) {
      characters += rows[next].text.length;
      body.append(draw(rows[next]));
    }
    if (next < rows.length) return;
    if (document.activeElement === more) region.focus({ preventScroll: true });
    more.remove();
  }
  add();
  return region;
}

// Splits a row that is longer than a portion. The pieces after the first have no line numbers.
export function pieces(row) {
  if (row.text.length <= PORTION.characters) return [row];
  const texts = row.text.match(new RegExp(`.{1,${PORTION.characters}}`, 'gsu'));
  return texts.map((text, index) => ({
    ...(index === 0 ? row : { change: row.change }),
    text,
    partner: undefined,
  }));
}

export const gutter = (line) => h('span.gutter', { 'data-line': line ?? '', 'aria-hidden': true });

export function codeView(text, kind) {
  const rows = splitLines(text).flatMap((line, index) => pieces({ text: line, line: index + 1 }));
  return listing('Value', rows, (row) =>
    h('div.line', null, gutter(row.line), h('code', null, highlight(row.text, kind))),
  );
}
