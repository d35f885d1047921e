// The dialogs that free space: compacting, defragmenting a member, and disarming the NOSPACE alarm.

import { Dialog } from './dialog.js';
import { fill, h } from './dom.js';
import { memberName } from './format.js';
import { field, note } from './widgets.js';

// Offers the request that `request` returns. Closing the dialog does not cancel it, so its outcome
// is announced.
function offer(app, dialog, label, request, outcome) {
  const waiting = h('p.muted', { role: 'status' });
  dialog.append(waiting);
  dialog.offer(
    label,
    async () => {
      fill(waiting, 'The operation is in progress, and continues if you close this dialog.');
      try {
        await app.api.call(...request());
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
  offer(
    app,
    dialog,
    'Compact',
    () => ['compact', { revision: input.valueAsNumber }],
    'The history is compacted.',
  );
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
    const option = (member) =>
      h('option', { value: member.id }, memberName(member), member.id === leader && ' (leader)');
    fill(select, members.toSorted((a, b) => (a.id === leader) - (b.id === leader)).map(option));
  });
  offer(
    app,
    dialog,
    'Defragment',
    () => ['defragment', { member: select.value }],
    'The member is defragmented.',
  );
}

export function disarm(app, member) {
  const dialog = new Dialog(
    'Disarm the alarm',
    h(
      'p',
      null,
      'The cluster accepts writes again when no member has an alarm. If a database is still above its quota, the next write raises the alarm again.',
    ),
  );
  offer(app, dialog, 'Disarm', () => ['disarm', { member }], 'The alarm is disarmed.');
}
