// The screen of hot spots: the busiest keys, prefixes and clients, the slowest requests, and
// watchers and leases by prefix.

import { h, refill } from './dom.js';
import { bytes, latency, memberName, number, plural, visible } from './format.js';
import { showBlanks } from './keyname.js';
import { screen, tile } from './screen.js';
import { badge, bar, card, choice, empty, mono, note, table } from './widgets.js';

const ROWS = 10;
const SLOW_ROWS = 20;
const RANGES =
  'A range is attributed to its start key, which need not exist: a range over all keys starts at \\x00. The web UI’s own requests are included.';
// For each ranking: its title, the field that it sorts by, and how that is written.
const MEASURES = {
  by_requests: ['Requests', 'requests', number],
  by_bytes: ['Bytes', 'bytes', bytes],
  by_time: ['Time', 'seconds', latency],
};

export function activityScreen(app, signal) {
  let measure = 'by_requests';
  const member = h('select', { 'aria-label': 'Member', onchange: () => view.redraw() });
  const titles = Object.fromEntries(
    Object.entries(MEASURES).map(([name, [title]]) => [name, title]),
  );
  const controls = h(
    'div.row',
    { hidden: true },
    member,
    choice('Rank by', titles, measure, (name) => {
      measure = name;
      view.redraw();
    }),
  );

  function draw({ members }) {
    const reporting = members.filter(({ busy }) => busy);
    const chosen = reporting.find(({ id }) => id === member.value);
    refill(
      member,
      h('option', { value: '' }, 'All members'),
      reporting.map((other) => h('option', { value: other.id }, memberName(other))),
    );
    if (member.value !== (chosen?.id ?? '')) member.value = chosen?.id ?? '';
    controls.hidden = reporting.length === 0;
    const unsupportedMembers = members.filter(({ supported, error }) => !supported && !error);
    const notes = members
      .filter(({ error }) => error)
      .map((other) => note('warn', h('strong', null, `${memberName(other)}: `), other.error));
    if (reporting.length === 0)
      return [notes, unsupportedMembers.length > 0 && h('div.card', null, unsupported())];
    const shown = chosen ? [chosen] : reporting;
    const counting = shown.filter(({ busy }) => !busy.disabled);
    const disabled = shown.filter(({ busy }) => busy.disabled).map(memberName);
    return [
      notes,
      disabled.length > 0 &&
        note(
          'plain',
          `Members that run with --enable-hot-spots=false count no requests: ${disabled.join(', ')}.`,
        ),
      unsupportedMembers.length > 0 &&
        note(
          'plain',
          `Members that run upstream etcd, or with --enable-debug-pages=false, do not report hot spots: ${unsupportedMembers.map(memberName).join(', ')}.`,
        ),
      counting.length > 0 && requestsReport(counting, measure),
      prefixesReport(shown),
    ];
  }
  const view = screen(
    {
      title: 'Hot spots',
      controls,
      interval: 2000,
      poll: () => app.api.call('busy', {}, signal),
      draw,
    },
    signal,
  );
  return view.element;
}

function unsupported() {
  return empty(
    'This cluster does not report hot spots',
    'Upstream etcd does not track its busiest keys and slowest requests; a quorate member does, unless it runs with --enable-debug-pages=false. All other screens work with both.',
  );
}

// Adds up the rows that have the same `name`, with `combine` for each of their other fields.
function merge(rows, name, combine = (a, b) => a + b) {
  const merged = new Map();
  for (const row of rows) {
    const known = merged.get(row[name]);
    if (!known) merged.set(row[name], { ...row });
    else
      for (const field of Object.keys(row))
        if (field !== name) known[field] = combine(known[field], row[field]);
  }
  return [...merged.values()];
}

const largest = (rows, field, count) =>
  rows.toSorted((a, b) => b[field] - a[field]).slice(0, count);
const nameCell = (text) =>
  text === '' ? h('span.muted', null, '(no prefix)') : mono(showBlanks(text));
const listed = (label, columns, rows, nothing) =>
  rows.length > 0 ? table(label, columns, rows) : h('p.state', null, nothing);

function requestsReport(members, measure) {
  const all = (pick) => members.flatMap(({ busy }) => pick(busy));
  const total = (field) => all((busy) => busy.total[field]).reduce((a, b) => a + b, 0);
  const perSecond = (field) =>
    all((busy) => busy.total[field] / Math.max(1, busy.window_seconds)).reduce((a, b) => a + b, 0);
  const ranking = (title, part, column) =>
    rankingCard(
      title,
      column,
      merge(
        all((busy) => busy[part][measure]),
        'name',
      ),
      MEASURES[measure],
    );
  const slowest = members.flatMap((member) =>
    member.busy.slowest.map((request) => ({ ...request, member })),
  );
  return [
    h(
      'dl.tiles',
      null,
      tile(
        'Requests per second',
        number(Math.round(perSecond('requests') * 10) / 10),
        `${plural(total('requests'), 'request')} in the last minute`,
      ),
      tile(
        'Throughput per second',
        bytes(perSecond('bytes')),
        `${bytes(total('bytes'))} in the last minute`,
      ),
      tile(
        'Mean latency',
        latency(total('seconds') / Math.max(1, total('requests'))),
        `${latency(total('seconds'))} in total`,
      ),
    ),
    h(
      'div.columns',
      null,
      ranking('Busiest keys', 'keys', 'Key'),
      ranking('Busiest prefixes', 'prefixes', 'Prefix'),
      ranking('Busiest clients', 'clients', 'Client'),
    ),
    h('p.hint', null, RANGES),
    card(
      'Slowest requests',
      h('span.hint', null, 'Last hour'),
      slowTable(largest(slowest, 'seconds', SLOW_ROWS)),
    ),
  ];
}

function prefixesReport(members) {
  const all = (pick) => members.flatMap(({ busy }) => pick(busy));
  const watchers = largest(
    merge(
      all((busy) => busy.watchers),
      'prefix',
    ),
    'watchers',
    ROWS,
  );
  // Every member knows all leases, so their counts are not added.
  const leases = largest(
    merge(
      all((busy) => busy.leases),
      'prefix',
      Math.max,
    ),
    'leases',
    ROWS,
  );
  const prefix = ['Prefix', (row) => nameCell(row.prefix)];
  const count = (title, field) => [title, (row) => number(row[field]), 'number'];
  return h(
    'div.columns',
    null,
    card(
      'Watchers by prefix',
      null,
      listed('Watchers', [prefix, count('Watchers', 'watchers')], watchers, 'No watchers.'),
    ),
    card(
      'Leases by prefix',
      null,
      listed(
        'Leases',
        [prefix, count('Leases', 'leases'), count('Keys', 'keys')],
        leases,
        'No keys with leases.',
      ),
    ),
  );
}

function rankingCard(title, column, entries, [heading, field, write]) {
  const rows = largest(entries, field, ROWS);
  const columns = [
    [column, (row) => [nameCell(row.name), bar('accent', row[field] / rows[0][field])]],
    [heading, (row) => write(row[field]), 'number tight'],
  ];
  return card(
    title,
    h('span.hint', null, 'Last minute'),
    h('div.ranking', null, listed(title, columns, rows, 'No requests.')),
  );
}

function slowTable(requests) {
  const range = ({ key, range_end: end }) => [
    mono(showBlanks(key)),
    end && [h('span.muted', null, ' to '), mono(showBlanks(end))],
  ];
  return listed(
    'Slowest requests',
    [
      ['Duration', (request) => latency(request.seconds), 'number tight'],
      ['Method', (request) => request.method, 'tight'],
      ['Key', (request) => h('span', null, range(request))],
      ['Client', ({ user, client }) => mono(visible(user ? `${user}@${client}` : client))],
      ['Member', (request) => h('bdi', null, memberName(request.member))],
      ['Result', ({ result }) => badge(result, result === 'OK' ? 'plain' : 'bad'), 'tight'],
      ['At', (request) => new Date(request.time).toLocaleTimeString('en-GB'), 'number tight'],
    ],
    requests,
    'No requests.',
  );
}
