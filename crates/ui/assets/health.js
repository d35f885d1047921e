// Says in the header of every screen whether the UI is connected, whether it can write, and what the
// doctor has found.

import { VERDICTS } from './doctor.js';
import { h, refill } from './dom.js';
import { visible } from './format.js';
import { repeat } from './tasks.js';
import { badge, note } from './widgets.js';

const INTERVAL = 1000;

// The doctor's last report in the background, or null. Sends the event `change`.
export class Health extends EventTarget {
  report = null;

  // This does not depend on the live updates, which need a quorum and keys that the user may read.
  constructor(api) {
    super();
    const poll = async () => {
      this.report = await api.call('health').catch(() => null);
      this.dispatchEvent(new Event('change'));
    };
    repeat(poll, INTERVAL, new AbortController().signal);
  }
}

export function showHealth(app, badges, banner) {
  // The error of the live updates: null if there is none, and undefined until that is known.
  let error;
  function draw() {
    const health = app.health.report;
    const isDenied = error?.code === 'denied';
    const isLost = error && !isDenied;
    const critical = health?.findings.filter(({ severity }) => severity === 'critical') ?? [];
    const readOnly = h(
      'span.row',
      { title: 'Start etcdctl ui with --write to make changes.' },
      badge('Read-only'),
    );
    refill(
      badges,
      !app.canWrite ? readOnly : !isLost && critical.length === 0 && badge('Writable', 'accent'),
      health && health.verdict !== 'ok' && verdictLink(health),
      error !== undefined &&
        (isDenied
          ? badge('No live updates')
          : isLost
            ? badge('Reconnecting', 'warn')
            : badge('Live', 'good')),
    );
    const lead =
      error?.code === 'unavailable' && h('strong', null, 'What you see may be out of date. ');
    refill(banner, isLost && note('warn', lead, error.message), critical.map(criticalNote));
  }
  draw();
  app.live.on('state', (state) => {
    ({ error } = state);
    draw();
  });
  app.health.addEventListener('change', draw);
}

function verdictLink({ verdict, findings }) {
  const [word, tone] = VERDICTS[verdict];
  const title = findings.map(({ summary }) => visible(summary)).join('\n');
  return h('a.row', { href: '#/cluster', title }, badge(`Health: ${word.toLowerCase()}`, tone));
}

const criticalNote = ({ summary }) =>
  note(
    'bad',
    h('strong', null, 'Critical: '),
    `${visible(summary)}. `,
    h('a', { href: '#/doctor?run' }, 'See what to do'),
  );
