// Changing users and roles.
'use strict';

const assert = require('node:assert/strict');

const MANAGING = ['--write', '--manage-users'];

const pick = (tab, name, label) => tab.role('combobox', name, tab.dialog).selectOption({ label });
const enter = (tab, label, text) => tab.dialog.getByLabel(label, { exact: true }).fill(text);

async function open(tab, what, action) {
  await tab.press(`Change the ${what}`);
  await tab.role('radio', action).check();
}

module.exports = {
  async 'a user gets a role with a permission, and loses all again'({ tab, cluster, ui, ctl }) {
    const [etcd] = await cluster(1);
    await etcd.grant('root', 'root');
    await etcd.call('auth/enable');
    await tab.load((await ui([etcd], ['--user=root:secret', ...MANAGING])).link);
    await tab.screen('Users and roles');
    const [ann, users, roles] = ['<b>ann', tab.role('table', 'Users'), tab.role('table', 'Roles')];
    const write = (password) => ctl(etcd, `--user=${ann}`, `--password=${password}`, 'put', '/ann/a', '1');

    await tab.press('Add a user');
    await enter(tab, 'Name', ann);
    await enter(tab, 'Password', 'first: ü');
    await enter(tab, 'Repeat the password', 'first');
    await tab.press('Add');
    await tab.reads(tab.dialog.getByRole('alert'), 'The two passwords differ.');
    await enter(tab, 'Repeat the password', 'first: ü');
    await tab.confirm('Add');
    await tab.press('Add a role');
    await enter(tab, 'Name', 'writer ');
    await tab.press('Add');
    await tab.reads(tab.dialog.getByRole('alert'), 'ends with a space');
    await enter(tab, 'Name', 'writer');
    await tab.confirm('Add');
    await open(tab, 'role writer', 'Grant a permission');
    await pick(tab, 'Access', 'Write');
    await enter(tab, 'Prefix', '/ann/ ');
    await tab.press('Grant');
    await tab.reads(tab.dialog.getByRole('alert'), 'ends with a space');
    await enter(tab, 'Prefix', '/ann/');
    await tab.confirm('Grant');
    await assert.rejects(write('first: ü'), /permission denied/);
    await open(tab, `user ${ann}`, 'Grant a role');
    await pick(tab, 'Role', 'root');
    await tab.reads(tab.dialog, 'This role has full access');
    await pick(tab, 'Role', 'writer');
    await tab.confirm('Grant');
    await tab.reads(users, `${ann}writer`);
    await tab.reads(roles, 'writerWriteprefix /ann/');
    await write('first: ü');
    await open(tab, 'role writer', 'Grant a permission');
    await enter(tab, 'Prefix', '/ann/');
    await tab.reads(tab.dialog, 'This replaces the access “Write”');
    await tab.confirm('Cancel');

    await open(tab, `user ${ann}`, 'Change the password');
    await enter(tab, 'Password', 'second');
    await enter(tab, 'Repeat the password', 'second');
    await tab.confirm('Change');
    await assert.rejects(write('first: ü'), /authentication failed/);
    await write('second');
    await open(tab, 'role writer', 'Revoke a permission');
    await pick(tab, 'Permission', 'Write: prefix /ann/');
    await tab.confirm('Revoke');
    await assert.rejects(write('second'), /permission denied/);
    await open(tab, 'role writer', 'Delete the role');
    await tab.reads(tab.dialog, 'It is revoked from 1 user.');
    await tab.confirm('Cancel');
    await open(tab, `user ${ann}`, 'Revoke a role');
    await pick(tab, 'Role', 'writer');
    await tab.confirm('Revoke');
    await tab.reads(users, `${ann}None`);
    for (const [what, action] of [['role writer', 'Delete the role'], [`user ${ann}`, 'Delete the user']]) {
      await open(tab, what, action);
      await tab.confirm('Delete');
    }
    await tab.lists(tab.page.getByRole('main').locator('td strong'), ['root', 'root']);
  },

  async 'each scope of a permission is granted and revoked'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await etcd.call('auth/role/add', { name: 'app' });
    await tab.load((await ui([etcd], MANAGING)).link);
    await tab.screen('Users and roles');
    for (const [kind, texts, shown, range] of [
      ['One key', { 'Key': String.raw`a\xff` }, String.raw`key a\xff`, ['a\xff', '']],
      ['A range', { 'First key': 'a', 'Range end': 'c' }, 'from a until c', ['a', 'c']],
      ['From a key onwards', { 'First key': 'a' }, 'all from a', ['a', '\0']],
      ['All keys', {}, 'all keys', ['\0', '\0']],
    ]) {
      await open(tab, 'role app', 'Grant a permission');
      await pick(tab, 'Keys', kind);
      for (const [label, text] of Object.entries(texts)) await enter(tab, label, text);
      await tab.confirm('Grant');
      const { perm } = await etcd.call('auth/role/get', { role: 'app' });
      assert.deepEqual(perm.map(({ key, range_end: end = '' }) => [atob(key), atob(end)]), [range]);
      await tab.reads(tab.role('table', 'Roles'), shown);
      await open(tab, 'role app', 'Revoke a permission');
      await pick(tab, 'Permission', `Read: ${shown}`);
      await tab.confirm('Revoke');
      await tab.reads(tab.role('table', 'Roles'), 'appNone');
    }
  },

  async 'a role is not deleted from more users than its dialog has shown'({ etcd, tab, ui }) {
    await etcd.call('auth/role/add', { name: 'late' });
    await etcd.call('auth/user/add', { name: 'latecomer', password: 'secret' });
    await tab.load((await ui([etcd], MANAGING)).link);
    await tab.screen('Users and roles');
    await open(tab, 'role late', 'Delete the role');
    await tab.reads(tab.dialog, 'It is revoked from 0 users.');
    await etcd.call('auth/user/grant', { user: 'latecomer', role: 'late' });
    await tab.press('Delete');
    await tab.reads(tab.dialog.getByRole('alert'), 'has changed since the dialog was opened');
    await tab.confirm('Cancel');
    assert.deepEqual((await etcd.call('auth/user/get', { name: 'latecomer' })).roles, ['late']);
  },

  async 'changes need their own flag, and spare root and the own user'({ tab, cluster, ui, ctl }) {
    const [etcd] = await cluster(1);
    await etcd.grant('root', 'root');
    await etcd.grant('admin', 'staff');
    await etcd.call('auth/user/grant', { user: 'admin', role: 'root' });
    await etcd.call('auth/enable');
    await assert.rejects(ctl(etcd, 'ui', '--manage-users'), /--manage-users needs --write/);
    const main = tab.page.getByRole('main');
    await tab.load((await ui([etcd], ['--user=admin:secret', '--write'])).link);
    await tab.screen('Users and roles');
    await tab.reads(main, 'start etcdctl ui with --write and --manage-users');
    assert.equal(await main.getByRole('button').count(), 0);

    await tab.load((await ui([etcd], ['--user=admin:secret', ...MANAGING])).link);
    await tab.screen('Users and roles');
    for (const [user, buttons] of [['admin', ['Close']], ['root', ['Cancel', 'Grant']]]) {
      await tab.press(`Change the user ${user}`);
      await tab.reads(tab.dialog, 'cannot lock you out');
      await tab.lists(tab.dialog.getByRole('button'), buttons);
      assert.equal(await tab.dialog.getByRole('radio').count(), 0);
      await tab.confirm(buttons[0]);
    }
    assert.equal(await tab.role('button', 'Change the role root').count(), 0);
    await tab.press('Add a user');
    await enter(tab, 'Name', 'admin');
    await tab.role('radio', 'With a client certificate').check();
    await tab.press('Add');
    await tab.reads(tab.dialog.getByRole('alert'), 'user name already exists');
    await enter(tab, 'Name', 'service');
    await tab.confirm('Add');
    await tab.reads(tab.role('table', 'Users'), 'serviceNone');
  },

  async 'the screen does not say that authentication is off once it is on'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await etcd.grant('root', 'root');
    await tab.load((await ui([etcd], MANAGING)).link);
    await tab.screen('Users and roles');
    await tab.press('Add a role');
    await enter(tab, 'Name', 'late');
    await etcd.call('auth/enable');
    await tab.press('Add');
    await tab.reads(tab.dialog.getByRole('alert'), 'requires a login');
    await tab.confirm('Cancel');
    await tab.reads(tab.page.getByRole('main'), /^Users and rolesThe cluster requires a login[^]*--user\.$/);
  },

  async 'with JWTs, the page reads keys after a change has made its token old'({ tab, secureMember, ui }) {
    const etcd = await secureMember();
    await etcd.put('/a', 'still readable');
    await etcd.grant('root', 'root');
    await etcd.call('auth/enable');
    await tab.load((await ui([etcd], ['--user=root:secret', ...MANAGING])).link);
    await tab.screen('Users and roles');
    for (const name of ['one', 'two']) {
      await tab.press('Add a role');
      await enter(tab, 'Name', name);
      await tab.confirm('Add');
    }
    await tab.show('/a');
    await tab.reads(tab.role('region', 'Value'), 'still readable');
  },
};
