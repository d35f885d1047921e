// The screen of the cluster: its health, alarms, members, traffic and database.

import { databaseCard } from './database.js';
import { SEVERITIES, VERDICTS } from './doctor.js';
import { h } from './dom.js';
import { bytes, latency, memberName, number, visible } from './format.js';
import { screen, tile } from './screen.js';
import { trafficCard } from './traffic.js';
import { disarm } from './maintenance.js';
import { badge, button, card, mono, note, table } from './widgets.js';

const verdictOf = (health) => (health ? VERDICTS[health.verdict] : ['Checking…', 'plain']);

export function clusterScreen(app, signal) {
  // A screen reader hears of a change in health, but not of each new figure.
  const liveRegion = h('span.unseen', { role: 'status' });
  function draw([cluster, traffic, health]) {
    const [word] = verdictOf(health);
    if (liveRegion.textContent !== `Cluster: ${word}`) liveRegion.textContent = `Cluster: ${word}`;
    const { database } = cluster;
    return [
      cluster.error && note('bad', cluster.error),
      tiles(app, cluster, health),
      card(
        'Members',
        cluster.cluster_id && h('span.hint', null, 'Cluster ', mono(cluster.cluster_id)),
        membersTable(cluster, traffic),
      ),
      health && findingsCard(health),
      trafficCard(traffic),
      database && databaseCard(app, database, nameOf(database.member, cluster), health),
    ];
  }
  const poll = () =>
    Promise.all(['cluster', 'traffic', 'health'].map((route) => app.api.call(route, {}, signal)));
  return screen({ title: 'Cluster', controls: liveRegion, interval: 1000, poll, draw }, signal)
    .element;
}

function nameOf(id, { members }) {
  const member = members.find((other) => other.id === id);
  return member ? memberName(member) : id;
}

function findingsCard({ findings, not_checked: missing }) {
  const columns = [
    ['Severity', ({ severity }) => badge(...SEVERITIES[severity]), 'tight'],
    [
      'Finding',
      ({ summary, evidence }) => [visible(summary), h('p.hint.evidence', null, visible(evidence))],
    ],
  ];
  const unchecked = [...new Set(missing.map(({ check }) => check))];
  return card(
    'Findings',
    h('a', { href: '#/doctor?run' }, 'All checks, with remedies'),
    findings.length > 0 && table('Findings', columns, findings),
    h(
      'p.aside',
      null,
      findings.length === 0 && 'No findings. ',
      `Not checked, or only in part: ${unchecked.join(', ')}.`,
    ),
  );
}

function tiles(app, cluster, health) {
  const { members, leader, revision, alarms } = cluster;
  const [word, tone] = verdictOf(health);
  const term = members.find((member) => member.id === leader)?.status?.raft_term;
  const none = members.some((member) => member.status) ? 'None' : 'Unknown';
  const kinds = [...new Set(alarms.map(({ alarm }) => alarm))];
  return h(
    'dl.tiles',
    null,
    tile(
      'Health',
      h(`span.toned.${tone}`, null, word),
      health && `By the doctor, at ${new Date(health.time * 1000).toLocaleTimeString('en-GB')}`,
    ),
    tile(
      'Leader',
      leader ? h('bdi', null, nameOf(leader, cluster)) : none,
      term && `Term ${number(term)}`,
    ),
    tile('Revision', revision ? number(revision) : 'Unknown', 'Increases with each write'),
    tile('Alarms', alarms.length || none, [
      kinds.join(', '),
      app.canWrite &&
        kinds.includes('NOSPACE') && [' ', button('Disarm', () => disarm(app), 'small')],
    ]),
  );
}

function role(member, leader) {
  if (!member.status && member.client_urls.length === 0)
    return [member.learner && badge('Learner'), badge('Not started', 'warn')];
  if (!member.status)
    return member.responds ? badge('No status', 'warn') : badge('Unreachable', 'bad');
  if (member.learner) return badge('Learner');
  return member.id === leader ? badge('Leader', 'accent') : badge('Follower');
}

function membersTable({ members, leader, alarms }, { quorate }) {
  const status = (cell) => (member) => (member.status && !member.error ? cell(member.status) : '–');
  const address = (member) => [
    mono(visible(member.client_urls.join('\n')) || 'Not started'),
    [member.error, ...(member.status?.errors ?? [])]
      .filter(Boolean)
      .map((text) => h('p.hint.toned.bad', null, text)),
  ];
  const badges = (member) =>
    h(
      'div.row',
      null,
      role(member, leader),
      alarms.filter((alarm) => alarm.member === member.id).map(({ alarm }) => badge(alarm, 'bad')),
    );
  return table(
    'Members',
    [
      [
        'Name',
        (member) => [
          h('strong', null, h('bdi', null, memberName(member))),
          h('p.hint.wide-only', null, member.id),
        ],
      ],
      ['Role', badges],
      ['Client URLs', address, 'address'],
      [
        'Version',
        (member) =>
          status(({ version }) => [
            version,
            quorate.includes(member.id) && [' ', badge('quorate')],
          ])(member),
        'wide-only',
      ],
      ['Database', status(({ db_size: size }) => bytes(size)), 'number'],
      [
        'Applied index',
        status(({ raft_applied_index: index }) => number(index)),
        'number wide-only',
      ],
      ['Latency', status(({ latency_ms: time }) => latency(time / 1000)), 'number wide-only'],
    ],
    members.toSorted((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true })),
  );
}
