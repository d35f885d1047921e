// The card with the charts of rates and latencies.

import { chart } from './chart.js';
import { h } from './dom.js';
import { latency, number } from './format.js';
import { card } from './widgets.js';

const rate = (value) => number(value >= 100 ? Math.round(value) : Math.round(value * 10) / 10);

export function trafficCard({ points, error }) {
  return card(
    'Traffic',
    h('span.hint', null, 'Up to 15 minutes'),
    h(
      'div.halves',
      null,
      chart({
        title: 'Operations per second',
        points,
        lines: { reads: 'Reads', puts: 'Puts', deletes: 'Deletes' },
        write: rate,
        least: 2,
      }),
      chart({
        title: 'Mean latency',
        points,
        lines: { request_seconds: 'Requests', sync_seconds: 'Slowest WAL fsync' },
        write: latency,
        least: 0.001,
      }),
    ),
    error && h('p.aside', null, error),
  );
}
