// The dialogs that free space: compacting, defragmenting a member, and disarming the NOSPACE alarm.

import { Dialog } from './dialog.js';
import { fill, h } from './dom.js';
import { bytes, memberName } from './format.js';
import { field, note } from './widgets.js';

// Offers the operation whose `route`, `body` and `outcome` `describe` returns. Closing the dialog does
// not cancel it, so its outcome is announced.
function offer(app, dialog, label, describe) {
  const waiting = h('p.muted', { role: 'status' });
  dialog.append(waiting);
  dialog.offer(
    label,
    async () => {
      const { route, body, outcome } = describe();
      fill(waiting, 'The operation is in progress, and continues if you close this dialog.');
      try {
        await app.api.call(route, body);
      } catch (error) {
        if (dialog.signal.aborted) app.announce(error.message);
        throw error;
      } finally {
        fill(waiting);
      }
      dialog.close();
      app.announce(outcome);
    },
    'destroy',
  );
}

export async function compact(app) {
  const input = h('input', { type: 'number', required: true, min: 1 });
  const dialog = new Dialog(
    'Compact the history',
    field('Keep the history from revision', input, 'Current values always stay.'),
    note(
      'warn',
      'Older versions of all keys are deleted permanently. Watchers and backups that are further behind must resync.',
    ),
  );
  await dialog.run(async () => {
    input.value = (await app.api.call('cluster', {}, dialog.signal)).revision;
  });
  offer(app, dialog, 'Compact', () => ({
    route: 'compact',
    body: { revision: input.valueAsNumber },
    outcome: 'The history is compacted.',
  }));
}

export async function defragment(app) {
  const select = h('select', { required: true });
  const dialog = new Dialog(
    'Defragment a member',
    field('Member', select),
    note(
      'warn',
      'The member rewrites its database file without the free pages, and may block requests meanwhile. Defragment one member at a time, and the leader last.',
    ),
  );
  await dialog.run(async () => {
    const { members, leader } = await app.api.call('cluster', {}, dialog.signal);
    const candidates = members.filter(({ status }) => status);
    const free = ({ status }) => Math.max(0, status.db_size - status.db_size_in_use);
    // Of the members that would gain about as much as any, the leader comes last.
    const gainsMuch = (member) => 2 * free(member) >= Math.max(...candidates.map(free));
    const rank = (member) => (gainsMuch(member) ? Number(member.id === leader) : 2);
    const option = (member) =>
      h(
        'option',
        { value: member.id },
        memberName(member),
        member.id === leader && ' (leader)',
        `: ${bytes(member.status.db_size)}, of which ${bytes(free(member))} free`,
      );
    fill(select, candidates.toSorted((a, b) => rank(a) - rank(b) || free(b) - free(a)).map(option));
    offer(app, dialog, 'Defragment', () => ({
      route: 'defragment',
      body: { member: select.value },
      outcome: `${memberName(members.find(({ id }) => id === select.value))} is defragmented.`,
    }));
  });
}

export function disarm(app) {
  const affected = h('p');
  const dialog = new Dialog(
    'Disarm NOSPACE',
    affected,
    note('warn', 'If a database is still above its quota, the next write raises the alarm again.'),
  );
  dialog.run(async () => {
    const { members, alarms } = await app.api.call('cluster', {}, dialog.signal);
    const ids = alarms.filter(({ alarm }) => alarm === 'NOSPACE').map(({ member }) => member);
    if (ids.length === 0) {
      fill(affected, 'No member has the alarm any more.');
      dialog.finish();
      return;
    }
    const name = (id) => memberName(members.find((member) => member.id === id) ?? { name: '', id });
    fill(affected, `This disarms the alarm of ${ids.map(name).sort().join(', ')}.`);
    offer(app, dialog, 'Disarm', () => ({
      route: 'disarm',
      body: { members: ids },
      outcome: 'The alarm is disarmed.',
    }));
  });
}
