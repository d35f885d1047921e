// The screen of the cluster: its health, alarms, members and database.

import { databaseCard } from './database.js';
import { h } from './dom.js';
import { bytes, latency, number, visible } from './format.js';
import { screen, tile } from './screen.js';
import { badge, card, mono, note, table } from './widgets.js';

const ALARMS = {
  NOSPACE: 'The database has reached its quota, and the cluster refuses new data. Compact and defragment it or raise the quota, then run etcdctl alarm disarm.',
  CORRUPT: 'The member’s data differs from that of the others. Replace the member, then run etcdctl alarm disarm.',
};

export const memberName = (member) => visible(member.name) || member.id;

export function clusterScreen(app, signal) {
  // A screen reader hears of a change in health, but not of each new figure.
  const spoken = h('span.unseen', { role: 'status' });
  function draw(cluster) {
    const [word] = health(cluster);
    if (spoken.textContent !== `Cluster: ${word}`) spoken.textContent = `Cluster: ${word}`;
    return [
      cluster.error && note('bad', h('strong', null, 'No member answers. '), cluster.error),
      cluster.alarms.map((alarm) => alarmNote(alarm, cluster)),
      tiles(cluster),
      card('Members', cluster.cluster_id && h('span.hint', null, 'Cluster ', mono(cluster.cluster_id)), membersTable(cluster)),
      cluster.database && databaseCard(cluster.database),
    ];
  }
  return screen({ title: 'Cluster', controls: spoken, pause: 1000, ask: () => app.api.call('cluster', {}, signal), draw }, signal).element;
}

function health({ members, leader, error, alarms }) {
  if (error) return ['Unreachable', 'bad'];
  if (!leader) return ['No leader', 'bad'];
  if (alarms.length > 0) return ['Alarm', 'bad'];
  return members.every((member) => member.status && !member.error) ? ['Healthy', 'good'] : ['Degraded', 'warn'];
}

function nameOf(id, { members }) {
  const member = members.find((other) => other.id === id);
  return member ? memberName(member) : id;
}

function alarmNote({ member, alarm }, cluster) {
  return note('bad', h('strong', null, `Alarm ${alarm} on `, h('bdi', null, nameOf(member, cluster)), '. '), ALARMS[alarm]);
}

function tiles(cluster) {
  const { members, leader, revision, alarms, error } = cluster;
  const [word, tone] = health(cluster);
  const answering = members.filter((member) => member.status && !member.error);
  const term = members.find((member) => member.id === leader)?.status?.raft_term;
  return h(
    'dl.tiles',
    null,
    tile('Health', h(`span.toned.${tone}`, null, word), `${answering.length} of ${members.length} answering`),
    tile('Leader', leader ? h('bdi', null, nameOf(leader, cluster)) : 'None', term && `Term ${number(term)}`),
    tile('Revision', revision ? number(revision) : 'Unknown', 'Rises with each write'),
    tile('Alarms', alarms.length || (error ? 'Unknown' : 'None'), [...new Set(alarms.map(({ alarm }) => alarm))].join(', ')),
  );
}

function role(member, leader) {
  if (member.error || !member.status) return badge('Unreachable', 'bad');
  if (member.learner) return badge('Learner');
  return member.id === leader ? badge('Leader', 'accent') : badge('Follower');
}

function membersTable({ members, leader }) {
  const status = (cell) => (member) => (member.status && !member.error ? cell(member.status) : '–');
  const address = (member) => [
    mono(visible(member.client_urls.join('\n')) || 'Not started'),
    [member.error, ...(member.status?.errors ?? [])].filter(Boolean).map((text) => h('p.hint.toned.bad', null, text)),
  ];
  return table('Members', [
    ['Name', (member) => [h('strong', null, h('bdi', null, memberName(member))), h('p.hint', null, member.id)]],
    ['Role', (member) => role(member, leader)],
    ['Client address', address],
    ['Version', status(({ version }) => version)],
    ['Database', status(({ db_size: size }) => bytes(size)), 'number'],
    ['Applied index', status(({ raft_applied_index: index }) => number(index)), 'number'],
    ['Answers in', status(({ latency_ms: time }) => latency(time / 1000)), 'number'],
  ], members.toSorted((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true })));
}
