// The frame of the page: the token, the write mode and the themes.
'use strict';

const assert = require('node:assert/strict');

module.exports = {
  async 'the token leaves the address and survives a reload'({ tab, link }) {
    await tab.load(link);
    assert.doesNotMatch(tab.page.url(), /token/);
    await tab.page.reload();
    await tab.reads(tab.page.getByRole('banner'), 'Live');
    await tab.reads(tab.page.getByRole('main'), 'No keys yet');
  },

  async 'a wrong token says what to do'({ tab, link }) {
    await tab.page.goto(link.replace(/token=.*/, 'token=00'));
    await tab.reads(tab.page.getByRole('main'), 'Open the link that etcdctl ui has printed');
    await tab.page.goto(link);
    await tab.reads(tab.page.getByRole('banner'), 'Live');
  },

  async 'without --write nothing offers a change, and a stopped tool is reported'({ etcd, tab, ui }) {
    await etcd.put('/read-only/a', '1');
    await etcd.put('/read-only/a', '2');
    const tool = await ui([etcd]);
    await tab.load(tool.link);
    await tab.reads(tab.page.getByRole('banner'), 'Read-only');
    await tab.show('/read-only/');
    await tab.lists(tab.detail.getByRole('button'), ['Export', 'Count all keys']);
    await tab.show('/read-only/a');
    await tab.role('tab', 'History').click();
    await tab.role('region', 'Comparison').waitFor();
    await tab.lists(tab.detail.getByRole('button'), ['Download']);
    await tool.kill();
    await tab.reads(tab.page.getByRole('alert'), 'etcdctl ui does not answer');
  },

  async 'the theme follows the system until it is switched'({ tab, link }) {
    const isDark = () => tab.page.evaluate(() => Number(/\d+/.exec(getComputedStyle(document.body).backgroundColor)) < 128);
    await tab.load(link);
    assert.equal(await isDark(), false);
    await tab.page.emulateMedia({ colorScheme: 'dark' });
    assert.equal(await isDark(), true);
    await tab.page.getByLabel('Theme').selectOption('light');
    await tab.load(link);
    assert.equal(await isDark(), false);
    await tab.page.getByLabel('Theme').selectOption('system');
    await tab.page.emulateMedia({ colorScheme: 'light' });
  },
};
