// The frame of the page: the token, the write mode, narrow windows and the themes.
'use strict';

const assert = require('node:assert/strict');
const { eventually } = require('../servers');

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
    await tab.reads(tab.page.getByRole('main'), 'This tab needs the linkOpen the link that etcdctl ui has printed');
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
    await tab.lists(tab.detail.getByRole('button'), ['Export', 'Count all keys', 'Show sizes']);
    await tab.show('/read-only/a');
    await tab.role('tab', 'History').click();
    await tab.role('region', 'Comparison').waitFor();
    await tab.lists(tab.detail.getByRole('button'), ['Copy key', 'Copy value', 'Download']);
    await tab.screen('Cluster');
    await tab.role('link', 'What fills it').waitFor();
    await tab.lists(tab.page.getByRole('main').getByRole('button'), []);
    await tool.kill();
    await tab.reads(tab.page.getByRole('alert'), 'etcdctl ui does not respond');
  },

  async 'the tool warns if no member answers, and connects when one does'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await etcd.kill();
    const tool = await ui([etcd]);
    await eventually(() => assert.ok(tool.output.includes(`Warning: no member answers at ${etcd.url}`), tool.output));
    etcd.spawn([etcd]);
    await tab.load(tool.link);
  },

  async 'narrow windows break no badge and do not scroll sideways'({ tab, link }) {
    await tab.use(link);
    await tab.screen('Cluster');
    const badge = tab.role('table', 'Members').getByText('Leader');
    const { height } = await badge.boundingBox();
    const wide = tab.page.viewportSize();
    try {
      for (const width of [683, 420]) {
        await tab.page.setViewportSize({ width, height: 800 });
        assert.equal((await badge.boundingBox()).height, height);
        assert.ok((await tab.page.getByRole('banner').boundingBox()).height < 100);
        const tops = await tab.page.locator('header .badge').evaluateAll((all) => all.map((it) => it.getBoundingClientRect().top));
        assert.equal(new Set(tops).size, 1);
        const overflowing = await tab.page.locator('html, main, .screen, .card').evaluateAll((all) => all.filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.ariaLabel ?? it.nodeName));
        assert.deepEqual(overflowing, []);
      }
    } finally {
      await tab.page.setViewportSize(wide);
    }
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
