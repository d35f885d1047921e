// The screen of leases. It counts down between polls, and each response corrects it for
// keep-alives.

import { Dialog } from './dialog.js';
import { fill, h, refill } from './dom.js';
import { duration, number, plural } from './format.js';
import { fromText, link } from './keyname.js';
import { screen } from './screen.js';
import { repeat, serial } from './tasks.js';
import { bar, button, card, empty, facts, loading, mono, note, table } from './widgets.js';

// A lease can have very many keys, so they are read less often than its TTL.
const KEYS_INTERVAL = 30_000;
const TTL_INTERVAL = 1000;
// The dialog of a lease lists these keys at first, and ten times as many on each request.
const FIRST_KEYS = 100;

export function leasesScreen(app, signal) {
  // The cursors of the pages up to the one that is shown, and that of the next.
  const cursors = [undefined];
  let next = null;
  // For each lease that is shown, when its keys were requested, and the response.
  let details = new Map();

  const search = h('input', {
    type: 'search',
    'aria-label': 'Search the leases',
    placeholder: 'Part of an ID, or a whole key',
    spellcheck: 'false',
    oninput() {
      cursors.length = 1;
      view.reload();
    },
  });

  const readKeys = serial(async () => {
    for (const [id, entry] of details) {
      if (
        signal.aborted ||
        !details.has(id) ||
        performance.now() - entry.requestedAt < KEYS_INTERVAL
      )
        continue;
      entry.requestedAt = performance.now();
      // The dialog of the lease shows why its keys cannot be read.
      entry.lease = await app.api.call('lease', { id }, signal).catch(() => null);
    }
  });

  async function poll() {
    const request = { search: btoa(fromText(search.value)) };
    const read = () => app.api.call('leases', { ...request, cursor: cursors.at(-1) }, signal);
    let page = await read();
    // The leases of the last page may all have expired.
    while (page.leases.length === 0 && cursors.length > 1) {
      cursors.pop();
      page = await read();
    }
    next = page.cursor;
    details = new Map(
      page.leases.map(({ id }) => [id, details.get(id) ?? { requestedAt: -Infinity }]),
    );
    readKeys();
    return { ...page, isSearch: request.search !== '', received: performance.now() };
  }

  function changePage(isForward) {
    if (isForward && next) cursors.push(next);
    if (!isForward && cursors.length > 1) cursors.pop();
    next = null;
    view.reload();
  }

  function draw({ total, leases, cursor, isSearch, received }) {
    if (total === 0 && isSearch)
      return h('div.card', null, empty('No lease has this in its ID, or holds this key'));
    if (total === 0)
      return h(
        'div.card',
        null,
        empty(
          'No leases',
          'A lease expires when its keep-alives stop, and its keys are then deleted. Locks and service registries use leases.',
        ),
      );
    const remainingTtl = (lease) =>
      Math.max(0, lease.ttl - Math.floor((performance.now() - received) / 1000));
    const share = (lease) => remainingTtl(lease) / lease.granted_ttl;
    const columns = [
      ['Lease', ({ id }) => leaseButton(app, id), 'tight'],
      [
        'Expires in',
        (lease) => (remainingTtl(lease) > 0 ? duration(remainingTtl(lease)) : 'expiring'),
        'number countdown',
      ],
      [
        h('span.unseen', null, 'Remaining TTL'),
        (lease) => bar(share(lease) < 0.2 ? 'warn' : 'accent', share(lease)),
        'share',
      ],
      ['Granted TTL', (lease) => duration(lease.granted_ttl), 'number countdown wide-only'],
      ['Keys', ({ id }) => keysCell(details.get(id)?.lease)],
    ];
    const pages = h(
      'div.row',
      null,
      cursors.length > 1 && button('Previous', () => changePage(false), 'small'),
      cursor && button('Next', () => changePage(true), 'small'),
    );
    return card(plural(total, 'lease'), pages, table('Leases', columns, leases));
  }

  const view = screen({ title: 'Leases', controls: search, interval: 3000, poll, draw }, signal);
  repeat(view.redraw, 250, signal);
  return view.element;
}

function keysCell(lease) {
  if (lease === undefined) return h('span.muted', null, 'Loading…');
  if (lease === null) return h('span.muted', null, 'Cannot be read');
  if (lease.total === 0) return h('span.muted', null, 'No keys');
  return [
    mono(lease.keys[0].text),
    lease.total > 1 && h('span.muted', null, ` and ${number(lease.total - 1)} more`),
  ];
}

export const leaseButton = (app, id) =>
  h(
    'button.link',
    { type: 'button', 'data-id': id, onclick: () => showLease(app, id) },
    h('code', null, id),
  );

// Opens the dialog of one lease: its TTL, its keys, and a button to revoke it.
function showLease(app, id) {
  const area = h('div.stack', null, loading());
  const dialog = new Dialog(`Lease ${id}`, area);
  dialog.finish();
  const remaining = h('span');
  let limit = FIRST_KEYS;
  async function countDown() {
    try {
      const { ttl } = await app.api.call('lease', { id, limit: 0 }, dialog.signal);
      refill(remaining, duration(ttl));
    } catch (error) {
      refill(remaining, error.code === 'not_found' ? 'It has ended.' : 'Unknown');
    }
  }
  function showMore() {
    limit *= 10;
    dialog.run(show);
  }
  async function show(warning) {
    const request = app.api.call('lease', { id, limit }, dialog.signal);
    const lease = await request.finally(() => fill(area));
    const { keys, total } = lease;
    fill(remaining, duration(lease.ttl));
    const rest = total > keys.length && [
      h('p.aside', null, `and ${number(total - keys.length)} more`),
      button('Show more keys', showMore, 'more'),
    ];
    const list = table(
      'Keys',
      [['Key', ({ key, text }) => h('a', { href: link('key', atob(key)) }, mono(text))]],
      keys,
    );
    fill(
      area,
      warning,
      facts(['Expires in', remaining], ['Granted TTL', duration(lease.granted_ttl)]),
      total === 0 ? empty('This lease has no keys') : h('div.boxed', null, list, rest),
    );
    if (!app.canWrite) return;
    const label = total === 0 ? 'Revoke' : `Revoke and delete ${plural(total, 'key')}`;
    dialog.offer(label, () => revoke(lease.keys_digest), 'destroy');
  }
  async function revoke(digest) {
    try {
      await app.api.call('revoke', { id, keys_digest: digest });
    } catch (error) {
      if (error.code !== 'conflict') throw error;
      const warning = note('warn', h('strong', null, 'Nothing was revoked. '), error.message);
      warning.role = 'alert';
      await show(warning);
      return;
    }
    dialog.close();
    app.announce('The lease was revoked.');
  }
  dialog.run(show);
  repeat(countDown, TTL_INTERVAL, dialog.signal);
}
