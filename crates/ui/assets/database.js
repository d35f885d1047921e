// The card of the database: its size against the quota, the forecast, and a chart of the size over time.

import { h, svg } from './dom.js';
import { bytes, duration } from './format.js';
import { bar, card, facts } from './widgets.js';

const DAY = 86400;

export function databaseCard({ size, in_use: inUse, quota, samples, forecast }) {
  const share = quota ? size / quota : 0;
  const isSoon = (forecast?.seconds_to_quota ?? Infinity) < DAY;
  const tone = share >= 0.95 ? 'bad' : share >= 0.8 || isSoon ? 'warn' : 'accent';
  const percent = share < 0.001 ? 'under 0.1' : (share * 100).toFixed(1);
  const usage = h(
    'div.stack',
    null,
    h('p', null, h('span.tile-value', null, bytes(size)), h('span.muted', null, quota ? ` of ${bytes(quota)} (${percent} %)` : ' (the members do not report their quota)')),
    quota ? bar(tone, share, inUse / quota) : null,
    facts(['In use', bytes(inUse)], ['Defragmenting would free', bytes(Math.max(0, size - inUse))]),
    facts(['Forecast', h(isSoon ? 'span.toned.warn' : 'span', null, forecastText(forecast, share))]),
  );
  return card('Database', h('span.hint', null, 'The largest among the members'), h('div.database', null, usage, chart(samples)));
}

function forecastText(forecast, share) {
  if (share >= 1) return 'The quota is reached.';
  if (!forecast) return 'Measuring the growth. The first forecast takes 15 seconds.';
  const { bytes_per_second: rate, seconds_to_quota: left, observed_seconds: observed } = forecast;
  const basis = `over the last ${duration(observed)}`;
  if (rate <= 0) return `No growth ${basis}.`;
  const growth = `Grew by ${bytes(rate * 60)} a minute ${basis}.`;
  if (typeof left !== 'number') return growth;
  return `${growth} At this rate the quota is reached in ${left > 365 * DAY ? 'more than a year' : duration(left)}.`;
}

function chart(samples) {
  const span = samples.length > 1 ? samples.at(-1).time - samples[0].time : 0;
  if (span <= 0) return h('p.state', null, 'A chart of the size appears in a moment.');
  const top = Math.max(1, ...samples.map(({ size }) => size));
  const line = (name) => samples.map((sample) => `${((sample.time - samples[0].time) / span * 100).toFixed(2)},${(100 - sample[name] / top * 90).toFixed(2)}`).join(' ');
  const label = `The size went from ${bytes(samples[0].size)} to ${bytes(samples.at(-1).size)} in ${duration(span)}.`;
  const drawing = svg(
    'svg',
    { class: 'chart', viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
    svg('polygon', { points: `0,100 ${line('in_use')} 100,100` }),
    svg('polyline', { points: line('size') }),
  );
  const legend = h('span', null, `Line: size, up to ${bytes(top)} · Area: in use`);
  return h('div', null, drawing, h('p.hint.axis', null, h('span', null, `${duration(span)} ago`), legend, h('span', null, 'now')));
}
