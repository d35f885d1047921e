// Every list, report and badge is live, or says that it is old.
// @ts-check
'use strict';

const assert = require('node:assert/strict');
const { eventually } = require('../servers');

/**
 * @typedef {InstanceType<typeof import('../browser').Tab> & Record<'page' | 'detail' | 'dialog' | 'search', any>} Tab
 * @typedef {InstanceType<typeof import('../servers').Member> & { proxy: InstanceType<typeof import('../proxy').Proxy> }} Member
 * @typedef {object} Fixtures
 * @property {Member} etcd
 * @property {Tab} tab
 * @property {string} link
 * @property {(size: number, options?: { proxied?: boolean }) => Promise<Member[]>} cluster
 * @property {(members: Member[], flags?: string[]) => Promise<{ link: string }>} ui
 */

// A headless browser never hides a tab by itself.
/** @type {(tab: Tab, isHidden: boolean) => Promise<void>} */
const setHidden = (tab, isHidden) => tab.page.evaluate((/** @type {boolean} */ value) => {
  Object.defineProperty(document, 'hidden', { value, configurable: true });
  document.dispatchEvent(new Event('visibilitychange'));
}, isHidden);

/** @type {(tab: Tab) => ReturnType<Tab['role']>} */
const liveBadge = (tab) => tab.page.getByRole('banner').getByText('Live', { exact: true });

/** @type {Record<string, (fixtures: Fixtures) => Promise<void>>} */
const cases = {
  async 'a tab in the background is not live, and catches up with a write that was deleted again'({ etcd, tab, link }) {
    await etcd.put('/background/a', 'older');
    await etcd.delete('/background/a');
    await tab.load(link);
    await tab.show('/background/a');
    await tab.role('tab', 'History').click();
    await tab.reads(tab.detail, 'older');
    await setHidden(tab, true);
    await liveBadge(tab).waitFor({ state: 'detached' });
    await etcd.put('/background/a', 'newer');
    await etcd.delete('/background/a');
    await setHidden(tab, false);
    await tab.lists(tab.detail.getByRole('insertion'), ['newer']);
    await liveBadge(tab).waitFor();
  },

  async 'the header is not live while the only endpoint is cut off or dead'({ tab, cluster, ui }) {
    const members = await cluster(3, { proxied: true });
    const [endpoint, other] = members;
    await other.put('/a', 'before');
    await tab.load((await ui([endpoint], ['--command-timeout=2s'])).link);
    await tab.show('/a');
    const header = tab.page.getByRole('banner');
    const id = await endpoint.id();
    // Each request of a peer names its sender.
    for (const member of members) member.proxy.cut(member === endpoint ? '' : id);
    await tab.reads(header, /Reconnecting.*cannot be reached through/);
    await eventually(() => other.put('/a', 'during'));
    for (const member of members) member.proxy.cut('no request has this');
    await tab.reads(tab.detail, 'during');
    await liveBadge(tab).waitFor();
    await endpoint.kill();
    await tab.reads(header, /Reconnecting.*cannot be reached through/);
  },

  async 'a report of the doctor says that it is old, and the advice is current'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await tab.load((await ui([etcd])).link);
    await tab.screen('Doctor');
    await tab.press('Run checks');
    const main = tab.page.getByRole('main');
    await tab.reads(main, 'Passed: ');
    await etcd.call('maintenance/alarm', { memberID: BigInt(`0x${await etcd.id()}`).toString(), alarm: 'NOSPACE', action: 'ACTIVATE' });
    await tab.reads(main, 'This report is old');
    await tab.role('link', 'See what to do').click();
    await tab.reads(main, /NOSPACE.*alarm disarm/s);
    assert.doesNotMatch(await main.textContent(), /This report is old/);
  },

  async 'a search says that it is old, and finds deleted keys on request'({ etcd, tab, link }) {
    await tab.load(link);
    await tab.search.fill('persimmon');
    const main = tab.page.getByRole('main');
    await tab.reads(main, 'No key has this in its name');
    await etcd.put('/late/persimmon', 'precious');
    await tab.reads(main, 'Nothing was found before the last changes');
    await tab.type('Enter');
    await tab.lists(tab.page.getByRole('treeitem'), ['/late/persimmon']);
    await etcd.delete('/late/persimmon');
    await tab.press('Search the deleted keys');
    await tab.role('table', 'Deleted keys').getByRole('link').click();
    await tab.role('tab', 'History').click();
    await tab.reads(tab.detail, 'precious');
  },

  async 'a lease is found by its decimal ID, lists all its keys, and says when it has ended'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    for (const ID of [0xabcdef, 7]) await etcd.call('lease/grant', { ID, TTL: 3000 });
    for (let index = 100; index <= 200; index += 1) await etcd.put(`/k${index}`, '', 0xabcdef);
    await tab.load((await ui([etcd])).link);
    await tab.screen('Leases');
    await tab.role('searchbox', 'Search the leases').fill(String(0xabcdef));
    await tab.role('heading', '1 lease').waitFor();
    await tab.press('0000000000abcdef');
    await tab.press('Show more keys');
    await tab.reads(tab.dialog, '/k200');
    await etcd.call('lease/revoke', { ID: 0xabcdef });
    await tab.reads(tab.dialog, 'It has ended');
    await tab.confirm('Close');
  },
};

module.exports = cases;
