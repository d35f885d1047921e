// The editor saves exactly the bytes that it promises.
// @ts-check
'use strict';

const assert = require('node:assert/strict');

/**
 * @typedef {InstanceType<typeof import('../browser').Tab> & Record<'page' | 'detail' | 'dialog', any>} Tab
 * @typedef {InstanceType<typeof import('../servers').Member>} Member
 * @typedef {{ etcd: Member, tab: Tab, link: string, firefoxTab: () => Promise<Tab> }} Fixtures
 */

/** @type {(etcd: Member, tab: Tab, link: string) => Promise<void>} */
async function checkLineEndings(etcd, tab, link) {
  await tab.use(link);
  for (const [index, value] of ['a\nb\n', 'a\r\nb\r\n', '\na\n\n', '\ufeffa\r\nb', '\ufeff{"a":1}', '{\r\n "a": 1\r\n}\r\n'].entries()) {
    const key = `/endings/${index}`;
    await etcd.put(key, value);
    await tab.show(key);
    await tab.press('Edit');
    const editor = tab.role('textbox', 'Value');
    await editor.fill((await editor.inputValue()).replace('a', 'c'));
    assert.doesNotMatch(await tab.dialog.textContent(), /not valid JSON/);
    await tab.confirm('Save');
    assert.deepEqual(await etcd.get(key), Buffer.from(value.replace('a', 'c')));
  }
  await etcd.put('/endings/mixed', 'a\r\nb\n');
  await tab.show('/endings/mixed');
  await tab.press('Edit');
  await tab.reads(tab.dialog, 'mixed line endings');
  await tab.confirm('Cancel');
}

/** @type {Record<string, (fixtures: Fixtures) => Promise<void>>} */
const cases = {
  'line endings and byte order marks are kept in Chromium': ({ etcd, tab, link }) => checkLineEndings(etcd, tab, link),

  async 'line endings and byte order marks are kept in Firefox'({ etcd, firefoxTab, link }) {
    await checkLineEndings(etcd, await firefoxTab(), link);
  },

  async 'invalid JSON is saved as it is shown, and nothing is typed during a save'({ etcd, tab, link }) {
    await etcd.put('/invalid/a', '{"a":1}');
    await tab.use(link);
    await tab.show('/invalid/a');
    await tab.press('Edit');
    const editor = tab.role('textbox', 'Value');
    await editor.fill('{\n  "a": 1,\n}');
    await tab.lists(tab.dialog.getByRole('status'), ['This is not valid JSON. It is saved as you see it, with all its lines.']);
    await etcd.whilePaused(async () => {
      await tab.press('Save');
      assert.equal(await editor.isEditable(), false);
    });
    await tab.page.locator('dialog').waitFor({ state: 'detached' });
    assert.equal(String(await etcd.get('/invalid/a')), '{\n  "a": 1,\n}');
  },
};

module.exports = cases;
