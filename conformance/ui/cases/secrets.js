// Secrets reach the browser only after the user has asked for them.
'use strict';

const assert = require('node:assert/strict');

const secret = (word) => JSON.stringify({ apiVersion: 'v1', kind: 'Secret', data: { word } });

module.exports = {
  async 'values, history, comparisons and previews hide a secret until it is revealed'({ etcd, tab, link }) {
    await etcd.put('/hidden/a', secret('opensesame1'));
    await etcd.put('/hidden/a', secret('opensesame2'));
    await tab.use(link);
    const answers = [];
    const record = (response) => !response.url().endsWith('/events') && answers.push(response.text().catch(() => ''));
    tab.page.on('response', record);
    await tab.show('/hidden/');
    await tab.press('Delete');
    await tab.reads(tab.dialog, '/hidden/a');
    await tab.confirm('Cancel');
    await tab.show('/hidden/a');
    await tab.reads(tab.detail, 'This value is hidden. It is a Kubernetes Secret.');
    await tab.role('tab', 'History').click();
    await tab.reads(tab.detail, /Changes from revision.*This value is hidden/);
    await tab.press('Restore this version');
    await tab.reads(tab.dialog, 'This value is hidden');
    await etcd.put('/hidden/a', secret('opensesame3'));
    await tab.press('Restore');
    await tab.reads(tab.dialog, /The key was written at revision.*This value is hidden/);
    await tab.confirm('Restore anyway');
    assert.deepEqual(await etcd.below('/hidden/'), { a: secret('opensesame1') });
    tab.page.off('response', record);
    const received = (await Promise.all(answers)).join();
    assert.match(received, /Kubernetes Secret/);
    assert.doesNotMatch(received, /opensesame/);

    await tab.press('Reveal');
    await tab.reads(tab.role('region', 'Comparison'), /opensesame3.*opensesame1/);
    await tab.press('Hide');
    await tab.reads(tab.detail, 'This value is hidden');
    await tab.press('Reveal and edit');
    assert.match(await tab.role('textbox', 'Value').inputValue(), /opensesame1/);
    await tab.confirm('Cancel');
    await tab.show('/hidden/');
    await tab.show('/hidden/a');
    await tab.reads(tab.detail, 'This value is hidden');
  },

  async 'Hide and the switch for all values need no server'({ etcd, tab, ui }) {
    for (const word of ['opensesame1', 'opensesame2']) await etcd.putAll([['/offline/secret', secret(word)], ['/offline/plain', word]]);
    const hideAll = tab.role('switch', 'Hide values');
    for (const [key, view, hide] of [['secret', 'Value', () => tab.press('Hide')], ['secret', 'History', () => tab.press('Hide')], ['plain', 'History', () => hideAll.check()]]) {
      const tool = await ui([etcd]);
      await tab.load(tool.link);
      await tab.show(`/offline/${key}`);
      await tab.role('tab', view).click();
      if (key === 'secret') await tab.press('Reveal');
      await tab.reads(tab.detail, 'opensesame2');
      await tool.kill();
      await hide();
      assert.doesNotMatch(await tab.page.content(), /opensesame/);
    }
  },

  async 'the switch of another tab reaches open dialogs and the search, and keeps the draft'({ etcd, tab, link }) {
    for (const value of ['quince1', 'quince2']) await etcd.put('/reached/a', value);
    await tab.load(link);
    const other = await tab.page.context().newPage();
    await other.goto(link);
    const hideAll = tab.role('switch', 'Hide values', other);
    await tab.show('/reached/a');
    await tab.role('tab', 'History').click();
    await tab.press('Restore this version');
    await tab.reads(tab.dialog, 'quince1');
    await hideAll.check();
    await tab.reads(tab.dialog, 'This value is hidden');
    assert.doesNotMatch(await tab.page.content(), /quince/);
    assert.equal(await tab.page.getByLabel('Search the values').getAttribute('type'), 'password');
    await tab.confirm('Cancel');
    await hideAll.uncheck();
    await tab.press('Edit');
    await tab.role('textbox', 'Value').fill('draft');
    await hideAll.check();
    await tab.role('textbox', 'Value').waitFor({ state: 'detached' });
    await tab.press('Reveal');
    assert.equal(await tab.role('textbox', 'Value').inputValue(), 'draft');
    await tab.confirm('Cancel');
    await other.close();
  },

  async 'the switch hides every value, also after a restart on another port, until one is revealed'({ etcd, tab, ui }) {
    await etcd.put('/switched/a', 'harmless');
    await tab.load((await ui([etcd])).link);
    await tab.role('switch', 'Hide values').check();
    await tab.load((await ui([etcd])).link);
    await tab.show('/switched/a');
    await tab.reads(tab.detail, 'This value is hidden. The switch');
    await tab.press('Reveal');
    await tab.reads(tab.detail, 'harmless');
    await tab.press('Hide');
    assert.doesNotMatch(await tab.page.content(), /harmless/);
    await tab.role('switch', 'Hide values').uncheck();
    await tab.reads(tab.detail, 'harmless');
  },
};
