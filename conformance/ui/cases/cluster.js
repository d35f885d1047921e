// The screens of the cluster, hot spots, leases, users and the doctor.
'use strict';

const assert = require('node:assert/strict');
const path = require('node:path');
const { eventually } = require('../servers');

module.exports = {
  async 'members, and the database with its forecast'({ etcd, tab, link }) {
    await tab.use(link);
    await tab.screen('Cluster');
    const main = tab.page.getByRole('main');
    const isOurs = (await (await fetch(`${etcd.url}/metrics`)).text()).includes('server_go_version="rust');
    await tab.reads(tab.role('table', 'Members'), new RegExp(`m1.*Leader${etcd.url}3\\.7\\.\\d+${isOurs ? ' quorate' : ''}\\d`));
    await tab.reads(main, /By the doctor, at.* of 2\.1 GB.*Forecast(No growth|Grew by)/);
  },

  async 'charts show rates and latencies, with their axes'({ etcd, tab, link }) {
    await tab.use(link);
    await tab.screen('Cluster');
    const shows = async (title, pattern) => assert.match(await tab.role('figure', title).textContent(), pattern);
    await eventually(async () => {
      await etcd.put('/charted', 'v');
      await shows('Operations per second', /Puts (?!0Deletes)[\d.,]+Deletes.*0(\d\d:\d\d:\d\d){3}$/);
      await shows('Mean latency', /Requests [\d.]+ [µm]?s.*sync [\d.]+ [µm]?s/);
    });
    await tab.reads(tab.role('figure', 'Size'), /File [\d.]+ [kM]BIn use/);
    const tops = await tab.page.evaluate(async () => {
      const { roundUp } = await import('./chart.js');
      return [roundUp(2), roundUp(130), roundUp(999), roundUp(0.0031), roundUp(3 << 20), roundUp(900 << 10)];
    });
    assert.deepEqual(tops, [2, 200, 1000, 0.004, 4e6, 1e6]);
  },

  async 'the doctor reports on request, with evidence and a remedy'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await etcd.call('maintenance/alarm', { memberID: (await etcd.call('maintenance/status')).header.member_id, alarm: 'NOSPACE', action: 'ACTIVATE' });
    await tab.load((await ui([etcd], ['--command-timeout=40s'])).link);
    await tab.screen('Doctor');
    await tab.press('Run checks');
    const findings = tab.page.getByRole('article');
    await tab.reads(findings, /Critical.*NOSPACE.*alarm disarm/s);
    await tab.reads(tab.page.getByRole('main'), /Passed: .*reachability/);
    await tab.screen('Leases');
    await tab.screen('Doctor');
    await tab.reads(findings, 'NOSPACE');
  },

  async 'hot spots and slow requests, or a note on a server without them'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    const key = '/hot/<script>alert(1)</script>';
    for (let count = 0; count < 30; count += 1) await etcd.put(key, 'v');
    await etcd.put('/big/a', Buffer.alloc(200_000));
    await tab.load((await ui([etcd])).link);
    await tab.screen('Hot spots');
    if ((await fetch(`${etcd.url}/debug/busy`)).status === 404) {
      await tab.reads(tab.page.getByRole('main'), 'This cluster does not report hot spots');
      return;
    }
    const first = (name) => tab.role('table', name).getByRole('cell').first();
    await tab.reads(first('Busiest keys'), key);
    await tab.reads(first('Busiest prefixes'), '/hot/');
    await tab.reads(first('Busiest clients'), '127.0.0.1');
    await tab.reads(tab.role('table', 'Slowest requests'), 'KV/Put');
    await tab.reads(tab.page.getByRole('main'), String.raw`a range over all keys starts at \x00`);
    await tab.role('radio', 'Bytes').check();
    await tab.reads(first('Busiest keys'), '/big/a');
  },

  async 'a member that counts no requests is not shown as idle'({ etcd: shared, tab, cluster, ui, ctl }) {
    if ((await fetch(`${shared.url}/debug/busy`)).status === 404) return;
    const [etcd] = await cluster(1, { flags: () => ({ 'enable-hot-spots': false }) });
    await tab.load((await ui([etcd])).link);
    await tab.screen('Hot spots');
    await tab.reads(tab.page.getByRole('main'), /--enable-hot-spots=false count no requests: m1\.Watchers by prefix/);
    await assert.rejects(ctl(etcd, 'top', '--once', '--screen=keys'), ({ stdout }) => /counts no requests/.test(stdout) && !/0 requests/.test(stdout));
  },

  async 'a lease counts down, names its keys, and goes'({ etcd, tab, link }) {
    await etcd.call('lease/grant', { ID: 0xabc, TTL: 3000 });
    await etcd.put('/leased/a', 'held', 0xabc);
    await tab.use(link);
    await tab.screen('Leases');
    const row = tab.page.getByRole('row', { name: /abc/ });
    const left = async () => (await row.getByRole('cell').nth(1).textContent()).match(/\d+/g).reduce((sum, part, index) => sum + part * (index === 0 ? 60 : 1), 0);
    const before = await left();
    await eventually(async () => assert.ok(await left() < before));
    await tab.reads(row, '/leased/a');
    await row.getByRole('button').click();
    await tab.role('link', '/leased/a').click();
    await tab.reads(tab.detail, /Lease0*abc.*held/);
    await etcd.call('lease/revoke', { ID: 0xabc });
    await tab.screen('Leases');
    await tab.reads(tab.page.getByRole('main'), 'No leases');
  },

  async 'leases come in pages, and a page without leases goes'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    const ids = Array.from({ length: 103 }, (_, index) => index + 1);
    for (const ID of ids) await etcd.call('lease/grant', { ID, TTL: 3000 });
    await tab.load((await ui([etcd])).link);
    await tab.screen('Leases');
    const shows = (from, to) => eventually(async () => {
      const texts = await tab.role('table', 'Leases').locator('td:first-child').allTextContents();
      assert.deepEqual(texts.map((text) => parseInt(text, 16)), ids.slice(from, to));
    });
    await shows(0, 50);
    assert.equal(await tab.role('button', 'Previous').count(), 0);
    await tab.press('Next');
    await shows(50, 100);
    await tab.press('Next');
    await shows(100, 103);
    assert.equal(await tab.role('button', 'Next').count(), 0);
    for (const ID of ids.slice(100)) await etcd.call('lease/revoke', { ID });
    await shows(50, 100);
    await tab.press('Previous');
    await shows(0, 50);
    await etcd.put('/held', '', 7);
    for (const [text, id] of [['000000000000005a', 0x5a], ['/held', 7]]) {
      await tab.role('searchbox', 'Search the leases').fill(text);
      await shows(id - 1, id);
    }
  },

  async 'keys, members and hot spots come over TLS, for the user of a certificate or a token'({ tab, secureMember, certificates, ui }) {
    const etcd = await secureMember();
    await etcd.putAll([['/alice/a', 'hers'], ['/bob/a', 'his']]);
    await etcd.grant('root', 'root');
    await etcd.grant('alice', 'reader', '/alice/', 'READ');
    await etcd.grant('bob', 'other', '/bob/', 'READ');
    const hasHotSpots = (await fetch(`${etcd.url}/debug/busy`)).status !== 404;
    await etcd.call('auth/enable');
    const loadAs = async (user, ...flags) => {
      const files = Object.entries({ cacert: 'ca.crt', cert: `${user}.crt`, key: `${user}.key` });
      flags.push(...files.map(([flag, file]) => `--${flag}=${path.join(certificates, file)}`));
      await tab.load((await ui([{ url: etcd.secureUrl }], flags)).link);
    };
    const main = tab.page.getByRole('main');
    await loadAs('root');
    await tab.show('/bob/a');
    await tab.reads(tab.detail, 'his');
    await tab.screen('Cluster');
    await tab.reads(tab.role('table', 'Members'), new RegExp(`m1.*Leader${etcd.secureUrl}`));
    await tab.screen('Hot spots');
    await tab.reads(main, hasHotSpots ? 'root@127.0.0.1' : 'This cluster does not report hot spots');
    await loadAs('alice');
    await tab.lists(tab.page.getByRole('treeitem'), ['/', 'alice/']);
    await tab.screen('Hot spots');
    await tab.reads(main, hasHotSpots ? 'Only users with the role root' : 'This cluster does not report hot spots');
    const { token } = await etcd.call('auth/authenticate', { name: 'bob', password: 'secret' });
    await loadAs('alice', `--auth-jwt-token=${token}`);
    await tab.lists(tab.page.getByRole('treeitem'), ['/', 'bob/']);
  },

  async 'root sees all users and roles, and another user only what it may'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await etcd.putAll([['/ann/a', 'hers'], ['/bob/a', 'his']]);
    await etcd.grant('root', 'root');
    await etcd.grant('ann', 'reader', '/ann/', 'READ');
    await etcd.call('auth/enable');
    const main = tab.page.getByRole('main');
    await tab.load((await ui([etcd], ['--user=root:secret'])).link);
    await tab.screen('Users and roles');
    await tab.reads(main, /Authentication is enabled.*annreader.*rootroot.*readerReadprefix \/ann\//);
    await tab.load((await ui([etcd], ['--user=ann:secret', '--write'])).link);
    await tab.lists(tab.page.getByRole('treeitem'), ['/', 'ann/']);
    await tab.show('/ann/a');
    await tab.press('Edit');
    await tab.press('Save');
    await tab.reads(tab.dialog.getByRole('alert'), /permission|may not|denie/i);
    await tab.confirm('Cancel');
    await tab.screen('Users and roles');
    await tab.reads(main, 'These are your own');
  },
};
