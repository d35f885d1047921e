// The screen of the cluster: its health, alarms, members, traffic and database.

import { databaseCard } from './database.js';
import { h } from './dom.js';
import { bytes, latency, memberName, number, visible } from './format.js';
import { screen, tile } from './screen.js';
import { trafficCard } from './traffic.js';
import { disarm } from './maintenance.js';
import { badge, card, mono, note, table } from './widgets.js';

const ALARMS = {
  NOSPACE:
    'The cluster rejects writes. Free some space, then run etcdctl alarm disarm. The Doctor screen has the steps, and the Usage screen shows what fills the database.',
  CORRUPT:
    'The member’s data differs from that of the others. Replace the member, then run etcdctl alarm disarm.',
};

const responding = ({ members }) => members.filter((member) => member.status);

export function clusterScreen(app, signal) {
  // A screen reader hears of a change in health, but not of each new figure.
  const liveRegion = h('span.unseen', { role: 'status' });
  function draw([cluster, traffic]) {
    const [word] = health(cluster);
    if (liveRegion.textContent !== `Cluster: ${word}`) liveRegion.textContent = `Cluster: ${word}`;
    return [
      cluster.error &&
        note(
          'bad',
          responding(cluster).length === 0 && h('strong', null, 'No member responds. '),
          cluster.error,
        ),
      cluster.alarms.map((alarm) => alarmNote(app, alarm, cluster)),
      cluster.no_space.map((cause) => note('bad', h('strong', null, 'Cause: '), visible(cause))),
      tiles(cluster),
      card(
        'Members',
        cluster.cluster_id && h('span.hint', null, 'Cluster ', mono(cluster.cluster_id)),
        membersTable(cluster, traffic),
      ),
      trafficCard(traffic),
      cluster.database && databaseCard(app, cluster.database),
    ];
  }
  const poll = () =>
    Promise.all(['cluster', 'traffic'].map((route) => app.api.call(route, {}, signal)));
  return screen({ title: 'Cluster', controls: liveRegion, interval: 1000, poll, draw }, signal)
    .element;
}

function health(cluster) {
  const { members, leader, alarms } = cluster;
  if (responding(cluster).length === 0) return ['Unreachable', 'bad'];
  if (!leader) return ['No leader', 'bad'];
  if (alarms.length > 0) return ['Alarm', 'bad'];
  return responding(cluster).length === members.length ? ['Healthy', 'good'] : ['Degraded', 'warn'];
}

function nameOf(id, { members }) {
  const member = members.find((other) => other.id === id);
  return member ? memberName(member) : id;
}

function alarmNote(app, { member, alarm }, cluster) {
  const element = note(
    'bad',
    h('strong', null, `Alarm ${alarm} on `, h('bdi', null, nameOf(member, cluster)), '. '),
    ALARMS[alarm],
  );
  if (app.canWrite && alarm === 'NOSPACE')
    element.append(
      h(
        'button',
        { type: 'button', 'data-id': `disarm ${member}`, onclick: () => disarm(app, member) },
        'Disarm',
      ),
    );
  return element;
}

function tiles(cluster) {
  const { members, leader, revision, alarms } = cluster;
  const [word, tone] = health(cluster);
  const term = members.find((member) => member.id === leader)?.status?.raft_term;
  return h(
    'dl.tiles',
    null,
    tile(
      'Health',
      h(`span.toned.${tone}`, null, word),
      `${responding(cluster).length} of ${members.length} responding`,
    ),
    tile(
      'Leader',
      leader ? h('bdi', null, nameOf(leader, cluster)) : 'None',
      term && `Term ${number(term)}`,
    ),
    tile('Revision', revision ? number(revision) : 'Unknown', 'Increases with each write'),
    tile(
      'Alarms',
      alarms.length || (responding(cluster).length === 0 ? 'Unknown' : 'None'),
      [...new Set(alarms.map(({ alarm }) => alarm))].join(', '),
    ),
  );
}

function role(member, leader) {
  if (member.error || !member.status) return badge('Unreachable', 'bad');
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
