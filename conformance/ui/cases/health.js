// What the page says about clusters that are partitioned, full or without a quorum.
// @ts-check
'use strict';

const assert = require('node:assert/strict');
const path = require('node:path');
const { eventually } = require('../servers');

/**
 * @typedef {InstanceType<typeof import('../browser').Tab> & Record<'page' | 'detail' | 'dialog', any>} Tab
 * @typedef {InstanceType<typeof import('../servers').Member> & { name: string, proxy: InstanceType<typeof import('../proxy').Proxy> }} Member
 * @typedef {{ link: string, kill: () => Promise<void> }} Ui
 * @typedef {object} Fixtures
 * @property {Tab} tab
 * @property {string} certificates
 * @property {(size: number, options?: { proxied?: boolean, flags?: (index: number) => object }) => Promise<Member[]>} cluster
 * @property {(members: Member[], flags?: string[]) => Promise<Ui>} ui
 */

/**
 * @param {Tab} tab
 * @param {Ui} ui
 */
async function showCluster(tab, { link }) {
  await tab.load(link);
  await tab.screen('Cluster');
  return [tab.page.getByRole('banner'), tab.page.getByRole('main')];
}

/** @type {(tab: Tab, member: Member) => ReturnType<Tab['role']>} */
const row = (tab, member) => tab.role('table', 'Members').getByRole('row', { name: new RegExp(`^${member.name}`) });

/** @type {Record<string, (fixtures: Fixtures) => Promise<void>>} */
const cases = {
  async 'a member that is cut off from its peers is critical'({ tab, cluster, ui }) {
    const members = await cluster(3, { proxied: true });
    const [header, main] = await showCluster(tab, await ui(members));
    const id = await members[2].id();
    // Each request of a peer names its sender.
    for (const member of members) member.proxy.cut(member === members[2] ? '' : id);
    await tab.reads(header, 'Critical: m3 is cut off from the leader');
    await tab.reads(main, /HealthCritical.*m3 is cut off from the leader/);
  },

  async 'a survivor is alive after its token has expired, and the tool starts without a quorum'({ tab, cluster, certificates, ui }) {
    const flags = () => ({ 'auth-token': `jwt,sign-method=HS256,ttl=3s,priv-key=${path.join(certificates, 'server.key')}` });
    const members = await cluster(3, { flags });
    const [survivor, ...others] = members;
    await survivor.put('/a', 'readable');
    await survivor.grant('root', 'root');
    await survivor.call('auth/enable');
    const login = ['--user=root:secret', '--command-timeout=2s'];
    const first = await ui(members, login);
    const [header] = await showCluster(tab, first);
    await tab.reads(row(tab, survivor), /Leader|Follower/);
    await Promise.all(others.map((member) => member.kill()));
    await tab.reads(row(tab, survivor), 'No status');
    await tab.reads(row(tab, others[0]), 'Unreachable');
    await tab.reads(header, 'Critical: a member has no leader');
    await first.kill();

    await tab.page.goto((await ui(members, login)).link);
    await tab.reads(header, 'Critical: a member has no leader');
    for (const member of others) member.spawn(members);
    await tab.show('/a');
    await tab.reads(tab.detail, 'readable');
  },

  async 'a user who may read no key is warned of a dead member, and without a login none seems dead'({ tab, cluster, ui }) {
    const members = await cluster(3);
    await members[0].grant('root', 'root');
    await members[0].grant('ann', 'nothing');
    const anonymous = await ui(members);
    await showCluster(tab, anonymous);
    await tab.reads(row(tab, members[2]), /Leader|Follower/);
    await members[0].call('auth/enable');
    for (const member of members) await tab.reads(row(tab, member), 'No status');
    await anonymous.kill();
    await tab.page.goto((await ui(members, ['--user=ann:secret', '--dial-timeout=40s', '--command-timeout=2s'])).link);
    await members[2].kill();
    const verdict = tab.page.getByRole('banner').getByRole('link', { name: 'Health' });
    await eventually(async () => assert.match(await verdict.getAttribute('title'), /m3 does not answer/));
  },

  async 'the fullest member is shown, and one dialog disarms all alarms'({ tab, cluster, ui }) {
    const members = await cluster(3, { flags: (index) => ({ 'quota-backend-bytes': index === 1 ? 50_000_000 : 900_000_000 }) });
    for (const member of members) {
      await member.call('maintenance/alarm', { memberID: BigInt(`0x${await member.id()}`).toString(), alarm: 'NOSPACE', action: 'ACTIVATE' });
    }
    const [header, main] = await showCluster(tab, await ui(members, ['--write']));
    await tab.reads(tab.role('region', 'Database'), /Of m2,.* of 50 MB/);
    await tab.reads(header, 'Critical: the alarm NOSPACE is raised');
    assert.doesNotMatch(await header.textContent(), /Writable/);
    await tab.reads(main, 'Alarms3NOSPACE');
    await tab.lists(tab.page.locator('.note').filter({ hasText: 'NOSPACE' }).locator('strong'), ['Critical: ']);
    await tab.press('Disarm');
    await tab.reads(tab.dialog, 'm1, m2, m3');
    await tab.confirm('Disarm');
    await members[0].put('/disarmed', 'v');
  },

  async 'the forecast sees the growth after a compaction'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    for (let count = 0; count < 8; count += 1) await etcd.put('/old', Buffer.alloc(4_000_000));
    await etcd.delete('/old');
    await eventually(async () => assert.ok((await etcd.call('maintenance/status')).dbSizeInUse > 32_000_000));
    await showCluster(tab, await ui([etcd]));
    const database = tab.role('region', 'Database');
    await tab.reads(database, /In use\d\d MB/);
    await etcd.compact();
    // One line through all samples would fall for as long as this waits.
    await eventually(async () => {
      await etcd.put('/new', Buffer.alloc(2000));
      assert.match(await database.textContent(), /In use(\d+ kB|\d\.\d MB).*Grew by .* the quota is reached in/);
    });
  },
};

module.exports = cases;
