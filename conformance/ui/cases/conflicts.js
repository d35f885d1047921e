// Two users edit one value in every way. The second sees the change of the first before it is lost.
// @ts-check
'use strict';

const assert = require('node:assert/strict');

/**
 * @typedef {InstanceType<typeof import('../browser').Tab> & Record<'page' | 'detail' | 'dialog', any>} Tab
 * @typedef {InstanceType<typeof import('../servers').Member>} Member
 * @typedef {{ etcd: Member, tab: Tab, link: string, secondTab: () => Promise<Tab> }} Fixtures
 * @typedef {{ write: () => Promise<void>, ask: () => Promise<void> }} Edit Its end without and with a conflict.
 */

/** @type {(first: string, second: string, filler?: string) => string} */
const json = (first, second, filler = '') => JSON.stringify({ filler, first, second });

// Each way begins an edit of `folder`'s key `a` towards `value`, which is also its oldest version.
/** @type {Record<string, (tab: Tab, folder: string, value: string) => Promise<Edit>>} */
const WAYS = {
  async text(tab, folder, value) {
    await tab.show(`${folder}a`);
    await tab.press('Edit');
    await tab.role('textbox', 'Value').fill(value);
    return { write: () => tab.confirm('Save'), ask: () => tab.press('Save') };
  },
  async upload(tab, folder, value) {
    await tab.show(`${folder}a`);
    await tab.download('Download');
    const choose = async () => {
      await tab.page.reload();
      await tab.press('Edit');
      await tab.upload('file', value);
    };
    return { write: () => choose().then(() => tab.confirm('Save')), ask: () => choose().then(() => tab.press('Save')) };
  },
  async restore(tab, folder) {
    await tab.show(`${folder}a`);
    await tab.role('tab', 'History').click();
    await tab.role('button', 'Restore this version').nth(1).waitFor();
    return { write: () => tab.confirm('Restore'), ask: () => tab.press('Restore') };
  },
  async import(tab, folder, value) {
    await tab.show(folder);
    await tab.press('Export');
    const file = JSON.parse(String(await tab.download('Export 1 key')));
    await tab.page.locator('dialog').waitFor({ state: 'detached' });
    file.keys[0].value = value;
    await tab.press('Import');
    await tab.upload('Exported file', JSON.stringify(file));
    const ask = () => tab.press('Preview');
    return { write: () => ask().then(() => tab.press('Import 1 key')).then(() => tab.confirm('Close')), ask };
  },
};

/** @type {Record<string, (fixtures: Fixtures) => Promise<void>>} */
const cases = {
  async 'for each pair of ways, the second user sees the change of the first'({ etcd, tab, link, secondTab }) {
    const tabs = [tab, await secondTab()];
    const values = [json('mine', 'old'), json('old', 'theirs')];
    for (const ways of Object.keys(WAYS).flatMap((first) => Object.keys(WAYS).map((second) => [first, second]))) {
      const folder = `/pairs/${ways.join('-')}/`;
      for (const value of [values[1], values[0], json('old', 'old')]) await etcd.put(`${folder}a`, value);
      const edits = [];
      for (const [user, way] of ways.entries()) {
        await tabs[user].use(link);
        edits.push(await WAYS[way](tabs[user], folder, values[user]));
        if (way !== 'restore') continue;
        await tabs[user].role('button', 'Restore this version').nth(user).click();
        await tabs[user].role('button', 'Restore').waitFor();
      }
      await edits[0].write();
      await edits[1].ask();
      await tabs[1].role('button', 'Save anyway').or(tabs[1].role('button', 'Restore anyway')).or(tabs[1].role('radio', 'Overwrite them')).waitFor();
      await tabs[1].lists(tabs[1].dialog.locator('del'), ['  "first": "mine",', '  "second": "old"']);
      assert.equal(String(await etcd.get(`${folder}a`)), values[0], folder);
      await tabs[1].confirm('Cancel');
    }
  },

  async 'a conflict shows a change at the end of a large value'({ etcd, tab, link }) {
    const filler = 'x'.repeat(300_000);
    await etcd.put('/large-conflict/a', json('old', 'old', filler));
    await tab.use(link);
    await tab.show('/large-conflict/a');
    await tab.press('Edit');
    await tab.download('Download');
    await tab.confirm('Cancel');
    await etcd.put('/large-conflict/a', json('theirs', 'old', filler));
    // A new tab has nothing in its own storage.
    await tab.page.evaluate(() => Object.keys(sessionStorage).filter((name) => name !== 'token').forEach((name) => sessionStorage.removeItem(name)));
    await tab.reads(tab.detail, /Version2/);
    await tab.press('Edit');
    await tab.upload('File', json('old', 'mine', filler));
    await tab.press('Save');
    await tab.reads(tab.dialog, 'in the meantime');
    await tab.lists(tab.dialog.locator('del'), ['  "first": "theirs",', '  "second": "old"']);
    await tab.confirm('Save anyway');
    await etcd.put('/large-conflict/a', `${filler} theirs ${filler}`);
    await tab.reads(tab.detail, /Version4/);
    await tab.press('Edit');
    await tab.upload('File', `${filler} mine ${filler}`);
    await tab.lists(tab.dialog.locator('mark'), ['theirs', 'mine']);
    await tab.confirm('Cancel');
  },

  async 'a conflict with a secret is shown on request'({ etcd, tab, link }) {
    await etcd.put('/turned/a', 'harmless');
    await tab.use(link);
    await tab.show('/turned/a');
    await tab.press('Edit');
    await tab.role('textbox', 'Value').fill('mine');
    await etcd.put('/turned/a', 'password=opensesame');
    await tab.press('Save');
    await tab.reads(tab.dialog, /in the meantime.*This value is hidden/);
    assert.doesNotMatch(await tab.page.content(), /opensesame/);
    await tab.press('Reveal');
    await tab.lists(tab.dialog.locator('del, ins'), ['password=opensesame', 'mine']);
    await tab.confirm('Cancel');
  },
};

module.exports = cases;
