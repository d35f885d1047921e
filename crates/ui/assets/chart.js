// A chart of figures over time, with both axes. The lines stretch with the card, while the labels
// are text of a fixed size.

import { h, svg } from './dom.js';

const clock = (time) => new Date(time * 1000).toLocaleTimeString('en-GB');

// The least round number that is not below `value`, and whose half is round too.
export function roundUp(value) {
  const decade = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 4, 6, 8, 10]
    .map((factor) => factor * decade)
    .find((candidate) => candidate >= value);
}

// `points` have a `time` in seconds, and `lines` names their fields to draw. A line has a gap where
// its field is null. `write` turns a figure into text. The axis reaches at least to `least`.
export function chart({ title, points, lines, write, least }) {
  const drawn = Object.entries(lines)
    .map(([field, name], index) => ({ field, name, style: `line-${index}` }))
    .filter(({ field }) => points.some((point) => point[field] !== null));
  const frame = (...content) => h('figure.chart', { 'aria-label': title }, content);
  if (points.length < 2)
    return frame(
      h('figcaption', null, h('strong', null, title)),
      h('p.state', null, 'The chart appears in a moment.'),
    );
  const [first, last] = [points[0], points.at(-1)];
  const top = roundUp(
    Math.max(least, ...drawn.flatMap(({ field }) => points.map((point) => point[field] ?? 0))),
  );
  const place = (point, field) =>
    `${(((point.time - first.time) / (last.time - first.time || 1)) * 100).toFixed(2)},${(100 - (point[field] / top) * 100).toFixed(2)}`;
  // The step of no length makes a dot of a point between two gaps.
  const step = (field) => (point, index) =>
    point[field] === null
      ? ''
      : `${(points[index - 1]?.[field] ?? null) === null ? 'M' : 'L'}${place(point, field)}h0`;
  const drawing = svg(
    'svg',
    { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': true },
    svg('path', { class: 'grid', d: 'M0,0H100M0,50H100M0,100H100' }),
    drawn.map(({ field, style }) =>
      svg('path', { class: style, d: points.map(step(field)).join('') }),
    ),
  );
  const legend = drawn.map(({ field, name, style }) =>
    h(
      `span.legend.${style}`,
      null,
      `${name} `,
      h('b', null, last[field] === null ? '–' : write(last[field])),
    ),
  );
  return frame(
    h('figcaption', null, h('strong', null, title), legend),
    h(
      'div.axis-y',
      null,
      [top, top / 2, 0].map((value) => h('span', null, value === 0 ? '0' : write(value))),
    ),
    drawing,
    h(
      'div.axis-x',
      null,
      [first.time, (first.time + last.time) / 2, last.time].map((time) =>
        h('span', null, clock(time)),
      ),
    ),
  );
}
