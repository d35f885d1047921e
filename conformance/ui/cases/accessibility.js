// Checks each screen and dialog with axe-core, in both themes.
'use strict';

const assert = require('node:assert/strict');
const axe = require('axe-core');

// Runs all rules in the light theme. The dark one differs only in its colours.
async function audit(tab, what) {
  for (const [theme, options] of [['light', {}], ['dark', { runOnly: ['color-contrast', 'link-in-text-block'] }]]) {
    await tab.page.emulateMedia({ colorScheme: theme });
    const { violations } = await tab.page.evaluate((rules) => window.axe.run({ ...rules, resultTypes: ['violations'] }), options);
    const found = violations.map(({ id, nodes: [first] }) => `${what}, ${theme}: ${id} at ${first.target}: ${first.failureSummary}`);
    assert.deepEqual(found, []);
  }
  await tab.page.emulateMedia({ colorScheme: 'light' });
}

module.exports = {
  async 'keys, folders and their dialogs'({ etcd, tab, link }) {
    await etcd.putAll([['/audit/a/json', '{"name":"a","size":1}'], ['/audit/a/new', '1'], ['/audit/b/json', 'other']]);
    await etcd.put('/audit/a/json', '{"name":"a","size":2}');
    await tab.use(link);
    await tab.page.evaluate(axe.source);
    await tab.show('/audit/a/json');
    await tab.role('region', 'Value').waitFor();
    await audit(tab, 'value');
    await tab.press('Edit');
    await audit(tab, 'editor');
    await tab.confirm('Cancel');
    await tab.role('tab', 'History').click();
    await tab.role('region', 'Comparison').waitFor();
    await audit(tab, 'history');
    await tab.show('/audit/a/');
    await tab.role('table', 'Contents').waitFor();
    await audit(tab, 'folder');
    await tab.press('Copy');
    await tab.dialog.getByLabel('To folder').fill('/audit/b/');
    await tab.press('Preview');
    await tab.role('table', 'Conflicts').waitFor();
    await audit(tab, 'preview');
  },

  async 'the screens of the cluster'({ etcd, tab, link }) {
    await etcd.call('lease/grant', { TTL: 3000 });
    await etcd.grant('auditor', 'audit', '/audit/', 'WRITE');
    await tab.use(link);
    await tab.page.evaluate(axe.source);
    for (const title of ['Cluster', 'Hot spots', 'Leases', 'Users and roles']) {
      await tab.screen(title);
      await tab.page.locator('.card').first().waitFor();
      await audit(tab, title);
    }
    await tab.screen('Usage');
    await tab.press('Measure');
    await tab.role('table', 'Largest folders and keys').waitFor();
    await audit(tab, 'Usage');
    await tab.screen('Doctor');
    await tab.press('Run checks');
    await tab.reads(tab.page.getByRole('main').getByRole('status'), 'finding');
    await audit(tab, 'Doctor');
  },

  async 'the dialogs for users and roles'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await etcd.grant('auditor', 'audit', '/audit/', 'WRITE');
    await tab.load((await ui([etcd], ['--write', '--manage-users'])).link);
    await tab.page.evaluate(axe.source);
    await tab.screen('Users and roles');
    await tab.role('table', 'Users').waitFor();
    await audit(tab, 'Users and roles');
    for (const name of ['Add a user', 'Change the user auditor', 'Change the role audit']) {
      await tab.press(name);
      await audit(tab, name);
      await tab.confirm('Cancel');
    }
  },
};
