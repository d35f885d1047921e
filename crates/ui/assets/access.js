// The screen of users, and of roles with their permissions.

import { addRole, addUser, changeRole, changeUser } from './access-dialogs.js';
import { h } from './dom.js';
import { visible } from './format.js';
import { accessBadge, scope } from './permissions.js';
import { screen } from './screen.js';
import { badge, button, card, empty, failure, note, table } from './widgets.js';

const name = (text) => h('bdi', null, visible(text));

export function accessScreen(app, signal) {
  // A button outlives the response that rendered it, so a dialog uses the latest response.
  let last = null;
  const open =
    (dialog, ...names) =>
    () =>
      dialog({ app, listing: last, onchange: view.reload }, ...names);
  // Once authentication is enabled, a UI without credentials is denied, and its last response is
  // stale.
  async function poll() {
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

  function draw(response) {
    if (response.denial) return failure(response.denial);
    last = response;
    const { enabled, restricted, users, roles, cut } = response;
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
      enabled === true && note('good', 'Authentication is enabled.'),
      enabled === false &&
        note(
          'plain',
          'Authentication is disabled, so every client may read and write every key. To enable it, run etcdctl auth enable.',
        ),
      restricted &&
        note(
          'plain',
          'Only a user with the root role may list or change all users and roles. These are your own.',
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

  const view = screen({ title: 'Users and roles', interval: 10_000, poll, draw }, signal);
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
