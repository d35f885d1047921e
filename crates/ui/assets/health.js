// Says in the header of every screen whether the UI is connected, whether it can write, and what is
// wrong with the cluster.

import { h, refill } from './dom.js';
import { plural } from './format.js';
import { badge, note } from './widgets.js';

const EFFECTS = {
  NOSPACE: 'A database or a disk is full, so the cluster rejects writes.',
  CORRUPT: 'The data of a member differs from that of the others.',
};

export function showHealth(app, badges, banner) {
  function draw({ error, alarms = [], unreachable = 0 }, isKnown = true) {
    const isDenied = error?.code === 'denied';
    const isLost = error && !isDenied;
    const readOnly = h(
      'span.row',
      { title: 'Start etcdctl ui with --write to make changes.' },
      badge('Read-only'),
    );
    refill(
      badges,
      !app.canWrite ? readOnly : !isLost && alarms.length === 0 && badge('Writable', 'accent'),
      !isLost &&
        unreachable > 0 &&
        h(
          'a.row',
          { href: '#/cluster' },
          badge(`${plural(unreachable, 'member')} unreachable`, 'warn'),
        ),
      isKnown &&
        (isDenied
          ? badge('No live updates')
          : isLost
            ? badge('Reconnecting', 'warn')
            : badge('Live', 'good')),
    );
    const lead =
      error?.code === 'unavailable' && h('strong', null, 'What you see may be out of date. ');
    const alarmNote = (alarm) =>
      note(
        'bad',
        h('strong', null, `Alarm ${alarm}. `),
        EFFECTS[alarm],
        ' ',
        h('a', { href: '#/cluster' }, 'See what to do'),
      );
    refill(banner, isLost && note('warn', lead, error.message), alarms.map(alarmNote));
  }
  draw({}, false);
  app.live.on('state', draw);
}
