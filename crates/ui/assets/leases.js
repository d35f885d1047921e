// The screen of leases. It counts down between the cluster's answers, and each answer corrects it for renewals.

import { Dialog } from './dialog.js';
import { fill, h } from './dom.js';
import { duration, number, plural } from './format.js';
import { link } from './keyname.js';
import { screen } from './screen.js';
import { repeat } from './tasks.js';
import { bar, button, card, empty, loading, mono, table } from './widgets.js';

export function leasesScreen(app, signal) {
  // The cursors of the pages up to the one that is shown, and that of the next.
  const cursors = [undefined];
  let next = null;

  async function ask() {
    let page = await app.api.call('leases', { cursor: cursors.at(-1) }, signal);
    // The leases of the last page may all have expired.
    while (page.leases.length === 0 && cursors.length > 1) {
      cursors.pop();
      page = await app.api.call('leases', { cursor: cursors.at(-1) }, signal);
    }
    next = page.cursor;
    return { ...page, received: performance.now() };
  }

  function turn(isForward) {
    if (isForward && next) cursors.push(next);
    if (!isForward && cursors.length > 1) cursors.pop();
    next = null;
    view.reload();
  }

  function draw({ total, leases, cursor, received }) {
    if (total === 0) return h('div.card', null, empty('No leases', 'A lease deletes its keys when its client stops renewing it. Locks and service registries use leases.'));
    const left = (lease) => Math.max(0, lease.ttl - Math.floor((performance.now() - received) / 1000));
    const share = (lease) => left(lease) / lease.granted_ttl;
    const keys = ({ id }) => h('button.small', { type: 'button', 'data-id': id, 'aria-label': `Show keys of lease ${id}`, onclick: () => showKeys(app, id) }, 'Show keys');
    const columns = [
      ['Lease', (lease) => mono(lease.id), 'tight'],
      ['Expires in', (lease) => (left(lease) > 0 ? duration(left(lease)) : 'expiring'), 'number countdown'],
      [h('span.unseen', null, 'Share left'), (lease) => bar(share(lease) < 0.2 ? 'warn' : 'accent', share(lease))],
      ['Granted for', (lease) => duration(lease.granted_ttl), 'number countdown'],
      [h('span.unseen', null, 'Keys'), keys, 'tight'],
    ];
    const pages = h('div.row', null, cursors.length > 1 && button('Previous', () => turn(false), 'small'), cursor && button('Next', () => turn(true), 'small'));
    return card(plural(total, 'lease'), pages, table('Leases', columns, leases));
  }

  const view = screen({ title: 'Leases', pause: 3000, ask, draw }, signal);
  repeat(view.redraw, 250, signal);
  return view.element;
}

function showKeys(app, id) {
  const area = h('div', null, loading());
  const dialog = new Dialog(`Keys of lease ${id}`, area);
  dialog.finish();
  dialog.run(async () => {
    const { keys, total } = await app.api.call('lease', { id }, dialog.signal).finally(() => fill(area));
    const rest = total > keys.length && h('p.aside', null, `and ${number(total - keys.length)} more`);
    const list = table('Keys', [['Key', ({ key, text }) => h('a', { href: link('key', atob(key)) }, mono(text))]], keys);
    fill(area, total === 0 ? empty('This lease has no keys') : h('div.boxed', null, list, rest));
  });
}
