// The editor saves exactly the bytes that it promises.
// @ts-check
'use strict';

const assert = require('node:assert/strict');
const { PATIENCE, eventually } = require('../servers');

/**
 * @typedef {InstanceType<typeof import('../browser').Tab> & Record<'page' | 'detail' | 'dialog', any>} Tab
 * @typedef {InstanceType<typeof import('../servers').Member>} Member
 * @typedef {{ etcd: Member, tab: Tab, link: string, firefoxPage: () => Promise<any> }} Fixtures
 */

// Types at the beginning of each value. `page` is one of Playwright or of Puppeteer.
/** @type {(etcd: Member, page: any, link: string, folder: string) => Promise<void>} */
async function checkLineEndings(etcd, page, link, folder) {
  /** @type {(condition: (text: string) => unknown, text?: string) => Promise<void>} */
  const until = (condition, text = '') => eventually(async () => assert.ok(await page.evaluate(condition, text), String(condition)));
  /** @type {(label: string) => Promise<void>} */
  async function press(label) {
    const selector = label === 'Save' ? 'dialog [type=submit]' : `[data-id="${label}"]`;
    await page.waitForSelector(selector);
    await page.click(selector);
  }
  /** @type {(name: string, value: string) => Promise<void>} */
  async function edit(name, value) {
    await etcd.put(folder + name, value);
    await page.evaluate(`location.hash = '#/keys?key=${folder}${name}'`);
    await until((text) => document.querySelector('h1')?.textContent === text, name);
    await press('Edit');
  }
  page.setDefaultTimeout(PATIENCE);
  await page.goto('about:blank');
  await page.goto(link);
  await page.waitForSelector('h1');
  const values = ['a\nb\n', 'a\r\nb\r\n', '\na\n\n', '\ufeffa\r\nb', '\ufeff{\n "a": 1\n}', '{\r\n "a": 1\r\n}\r\n'];
  for (const [index, value] of values.entries()) {
    await edit(String(index), value);
    await page.$eval('textarea', (/** @type {HTMLTextAreaElement} */ area) => area.setSelectionRange(0, 0));
    await page.keyboard.press('Enter');
    assert.equal(await page.$eval('dialog [role=status]', (/** @type {Element} */ hint) => hint.textContent), '');
    await press('Save');
    await until(() => !document.querySelector('dialog'));
    const ending = value.includes('\r') ? '\r\n' : '\n';
    assert.deepEqual(await etcd.get(folder + index), Buffer.from(value.replace(/^\ufeff?/, `$&${ending}`)));
  }
  await edit('mixed', 'a\r\nb\n');
  await until((text) => document.querySelector('dialog')?.textContent?.includes(text), 'mixed line endings');
  await press('Cancel');
}

/** @type {Record<string, (fixtures: Fixtures) => Promise<void>>} */
const cases = {
  'line endings and byte order marks are kept in Chromium': ({ etcd, tab, link }) => checkLineEndings(etcd, tab.page, link, '/chromium/'),

  async 'line endings and byte order marks are kept in Firefox'({ etcd, firefoxPage, link }) {
    await checkLineEndings(etcd, await firefoxPage(), link, '/firefox/');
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
