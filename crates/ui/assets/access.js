// The screen of users, and of roles with their permissions.

import { h } from './dom.js';
import { visible } from './format.js';
import { screen } from './screen.js';
import { badge, card, empty, mono, note, table } from './widgets.js';

const ACCESS = { read: ['Read', 'plain'], write: ['Write', 'warn'], readwrite: ['Read, write', 'accent'] };

export function accessScreen(app, signal) {
  return screen({ title: 'Users and roles', pause: 10_000, ask: () => app.api.call('auth', {}, signal), draw }, signal).element;
}

const name = (text) => h('bdi', null, visible(text));

function draw({ enabled, restricted, users, roles, cut }) {
  const userColumns = [
    ['User', (user) => h('strong', null, name(user.name))],
    ['Roles', (user) => (user.roles.length > 0 ? h('div.row', null, user.roles.map((role) => badge(name(role)))) : h('span.muted', null, 'None'))],
  ];
  const roleColumns = [['Role', (role) => h('strong', null, name(role.name))], ['Permissions', permissions]];
  return [
    enabled === true && note('good', 'Authentication is on.'),
    enabled === false && note('plain', 'Authentication is off, so every client may read and write every key. To turn it on, run etcdctl auth enable.'),
    restricted && note('plain', 'Only root may list all users and roles. These are your own.'),
    cut && note('plain', 'Only the first 1,000 users and roles are shown.'),
    h(
      'div.columns.access',
      null,
      card('Users', null, users.length > 0 ? table('Users', userColumns, users) : empty('No users', 'Add one with etcdctl user add.')),
      card('Roles', null, roles.length > 0 ? table('Roles', roleColumns, roles) : empty('No roles', 'Add one with etcdctl role add.')),
    ),
    h('p.hint', null, 'The page does not change users or roles. Use etcdctl user and etcdctl role.'),
  ];
}

function permissions(role) {
  if (role.name === 'root') return 'Everything, including users and members';
  if (role.permissions.length === 0) return h('span.muted', null, 'None');
  return h('ul.permissions', null, role.permissions.map((permission) => h('li', null, h('span', null, badge(...ACCESS[permission.access])), h('span', null, scope(permission)))));
}

function scope({ scope: kind, text, end }) {
  const word = (words) => h('span.muted', null, words);
  if (kind === 'all') return 'all keys';
  if (kind === 'range') return [word('from '), mono(text), word(' until '), mono(end.text)];
  return [word({ key: 'key ', prefix: 'prefix ', from: 'all from ' }[kind]), mono(text)];
}
