// The card of the database: its size against the quota, the forecast, and a chart of the size over
// time.

import { chart } from './chart.js';
import { SEVERITIES } from './doctor.js';
import { h } from './dom.js';
import { bytes, duration, percent } from './format.js';
import { compact, defragment } from './maintenance.js';
import { bar, button, card, facts } from './widgets.js';

const DAY = 86400;

// The colours are those of the doctor's findings in `health`.
export function databaseCard(app, { size, in_use: inUse, quota, samples, forecast }, name, health) {
  const share = quota ? size / quota : 0;
  const toneOf = (wanted) =>
    SEVERITIES[health?.findings.find(({ check }) => check === wanted)?.severity]?.[1];
  const tone = toneOf('quota') ?? 'accent';
  const usage = h(
    'div.stack',
    null,
    h(
      'p',
      null,
      h('span.tile-value', null, bytes(size)),
      h(
        'span.muted',
        null,
        quota
          ? ` of ${bytes(quota)} (${share > 1 ? 'above the quota' : percent(share)})`
          : ' (the members do not report their quota)',
      ),
    ),
    quota ? bar(tone, share, inUse / quota) : null,
    facts(['In use', bytes(inUse)], ['Defragmenting would free', bytes(Math.max(0, size - inUse))]),
    facts([
      'Forecast',
      h(toneOf('forecast') ? 'span.toned.warn' : 'span', null, forecastText(forecast, share)),
    ]),
    h(
      'div.row',
      null,
      app.canWrite && [
        button('Compact', () => compact(app)),
        button('Defragment', () => defragment(app)),
      ],
      h('a', { href: '#/usage' }, 'What fills it'),
    ),
  );
  const sizes = chart({
    title: 'Size',
    points: samples,
    lines: { size: 'File', in_use: 'In use' },
    write: bytes,
    least: 1000,
  });
  return card(
    'Database',
    h('span.hint', null, 'Of ', h('bdi', null, name), ', the closest to its quota'),
    h('div.database.halves', null, usage, sizes),
  );
}

function forecastText(forecast, share) {
  if (share >= 1) return 'The quota is reached.';
  if (!forecast) return 'Measuring the growth.';
  const { bytes_per_second: rate, seconds_to_quota: left, observed_seconds: observed } = forecast;
  const basis = `over the last ${duration(observed)}`;
  if (rate <= 0) return `No growth ${basis}.`;
  const growth = `Grew by ${bytes(rate * 60)} per minute ${basis}.`;
  if (typeof left !== 'number') return growth;
  return `${growth} At this rate, without a compaction, the quota is reached in ${left > 365 * DAY ? 'more than a year' : duration(left).replaceAll(' ', '\u00a0')}.`;
}
