// The screen of users, and of roles with their permissions.

import { addRole, addUser, changeRole, changeUser } from './access-dialogs.js';
import { h } from './dom.js';
import { visible } from './format.js';
import { accessBadge, scope } from './permissions.js';
import { screen } from './screen.js';
import { badge, button, card, empty, failure, note, table } from './widgets.js';

const name = (text) => h('bdi', null, visible(text));

export function accessScreen(app, signal) {
  // A button outlasts the answer that has drawn it, so a dialog starts from the last one.
  let last = null;
  const open =
    (dialog, ...names) =>
    () =>
      dialog({ app, listing: last, onchange: view.reload }, ...names);
  // After authentication is turned on, a page without a login may no longer ask, and its last answer is wrong.
  async function ask() {
    try {
      return await app.api.call('auth', {}, signal);
    } catch (error) {
      if (error.code === 'denied') return { denial: error };
      throw error;
    }
  }

  function changeColumn(kind, dialog, canChange) {
    const cell = (row) => {
      const label = `Change the ${kind} ${visible(row.name)}`;
      return (
        canChange(row) &&
        h(
          'button.small',
          {
            type: 'button',
            'aria-label': label,
            'data-id': `${kind} ${row.name}`,
            onclick: open(dialog, row.name),
          },
          'Change',
        )
      );
    };
    return [h('span.unseen', null, 'Actions'), cell, 'tight'];
  }

  function draw(answer) {
    if (answer.denial) return failure(answer.denial);
    last = answer;
    const { enabled, restricted, users, roles, cut } = answer;
    const canManage = app.canManageUsers && !restricted;
    const userColumns = [
      ['User', (user) => h('strong', null, name(user.name))],
      ['Roles', roleBadges],
    ];
    const roleColumns = [
      ['Role', (role) => h('strong', null, name(role.name))],
      ['Permissions', permissions],
    ];
    if (canManage) {
      userColumns.push(changeColumn('user', changeUser, () => true));
      roleColumns.push(changeColumn('role', changeRole, (role) => role.name !== 'root'));
    }
    return [
      enabled === true && note('good', 'Authentication is on.'),
      enabled === false &&
        note(
          'plain',
          'Authentication is off, so every client may read and write every key. To turn it on, run etcdctl auth enable.',
        ),
      restricted &&
        note(
          'plain',
          'Only a user with the role root may list or change all users and roles. These are your own.',
        ),
      cut && note('plain', 'Only the first 1,000 users and roles are shown.'),
      h(
        'div.columns.access',
        null,
        card(
          'Users',
          canManage && button('Add a user', open(addUser), 'small'),
          users.length > 0 ? table('Users', userColumns, users) : empty('No users'),
        ),
        card(
          'Roles',
          canManage && button('Add a role', open(addRole), 'small'),
          roles.length > 0 ? table('Roles', roleColumns, roles) : empty('No roles'),
        ),
      ),
      !app.canManageUsers &&
        h(
          'p.hint',
          null,
          'To change users and roles here, start etcdctl ui with --write and --manage-users.',
        ),
    ];
  }

  const view = screen({ title: 'Users and roles', pause: 10_000, ask, draw }, signal);
  return view.element;
}

function roleBadges(user) {
  return user.roles.length > 0
    ? h(
        'div.row',
        null,
        user.roles.map((role) => badge(name(role))),
      )
    : h('span.muted', null, 'None');
}

function permissions(role) {
  if (role.name === 'root') return 'Everything, including users and members';
  if (role.permissions.length === 0) return h('span.muted', null, 'None');
  return h(
    'ul.permissions',
    null,
    role.permissions.map((permission) =>
      h('li', null, h('span', null, accessBadge(permission)), h('span', null, scope(permission))),
    ),
  );
}
