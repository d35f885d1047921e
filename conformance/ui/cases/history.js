// Versions, their comparison, and restoring one.
'use strict';

const assert = require('node:assert/strict');

async function openHistory(tab, link, key) {
  await tab.use(link);
  await tab.show(key);
  await tab.role('tab', 'History').click();
}

module.exports = {
  async 'two versions are compared and the older is restored'({ etcd, tab, link }) {
    const revisions = [];
    for (const value of ['a\nb\nc', 'a\nB\nc', 'a\nB\nc\nd']) revisions.push(await etcd.put('/history/a', value));
    await openHistory(tab, link, '/history/a');
    const [removed, added] = [tab.detail.getByRole('deletion'), tab.detail.getByRole('insertion')];
    await tab.lists(added, ['d']);
    await tab.role('radio', `Compare from revision ${revisions[0]}`).check();
    await tab.lists(added, ['B', 'd']);
    await tab.lists(removed, ['b']);
    await tab.role('button', 'Restore this version').last().click();
    await tab.lists(tab.dialog.getByRole('deletion'), ['B', 'd']);
    await tab.confirm('Restore');
    assert.deepEqual(await etcd.below('/history/'), { a: 'a\nb\nc' });
    await tab.reads(tab.role('table', 'Versions').getByRole('row').nth(1), new RegExp(`^4${revisions[2] + 1}.*Current`));
  },

  async 'a deleted key is restored'({ etcd, tab, link }) {
    await etcd.put('/deleted/a', 'precious');
    await etcd.delete('/deleted/a');
    await openHistory(tab, link, '/deleted/a');
    await tab.reads(tab.detail, /Deleted.*precious/);
    await tab.press('Restore this version');
    await tab.confirm('Restore');
    assert.deepEqual(await etcd.below('/deleted/'), { a: 'precious' });
  },

  async 'a key that was last written before a compaction is downloaded and restored'({ etcd, tab, link }) {
    await etcd.put('/survivor/设置', 'precious');
    await etcd.compact();
    await tab.use(link);
    await tab.show('/survivor/设置');
    const [download] = await Promise.all([tab.page.waitForEvent('download'), tab.download('Download').then((file) => assert.equal(String(file), 'precious'))]);
    assert.equal(download.suggestedFilename(), 'survivor-设置');
    await etcd.delete('/survivor/设置');
    await tab.role('tab', 'History').click();
    await tab.reads(tab.detail, /Deleted.*Older versions have been compacted.*precious/);
    await tab.press('Restore this version');
    await tab.confirm('Restore');
    assert.equal(String(await etcd.get('/survivor/设置')), 'precious');
  },

  async 'a key that lived briefly is found, and a restore keeps its versions and its lease'({ etcd, tab, link }) {
    await etcd.call('lease/grant', { ID: 0xbee, TTL: 3000 });
    for (const value of ['first', 'last']) await etcd.put('/brief/a', value, 0xbee);
    await etcd.delete('/brief/a');
    for (let count = 0; count < 30; count += 1) await etcd.put('/brief/other', '');
    await openHistory(tab, link, '/brief/a');
    await tab.lists(tab.detail.getByRole('insertion'), ['last']);
    await tab.role('button', 'Restore this version').first().click();
    await tab.reads(tab.dialog, 'attached to its lease 0000000000000bee again');
    await tab.confirm('Restore');
    const versions = tab.role('table', 'Versions').locator('td:nth-child(3)');
    await tab.lists(versions, ['1', '', '2', '1']);
    await etcd.call('lease/revoke', { ID: 0xbee });
    await tab.lists(versions, ['', '1', '', '2', '1']);
    await tab.role('button', 'Restore this version').first().click();
    await tab.reads(tab.dialog, 'never expires');
    await tab.confirm('Restore without a lease');
    assert.equal(String(await etcd.get('/brief/a')), 'last');
  },

  async 'a user who may not write all keys of a lease restores a key without it'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await etcd.call('lease/grant', { ID: 0xbee, TTL: 3000 });
    for (const key of ['/mine/a', '/theirs/a']) await etcd.put(key, 'precious', 0xbee);
    await etcd.delete('/mine/a');
    await etcd.grant('root', 'root');
    await etcd.grant('ann', 'writer', '/mine/', 'READWRITE');
    await etcd.call('auth/enable');
    await openHistory(tab, (await ui([etcd], ['--write', '--user=ann:secret'])).link, '/mine/a');
    await tab.press('Restore this version');
    await tab.press('Restore');
    await tab.confirm('Restore without a lease');
    await tab.reads(tab.role('table', 'Versions'), 'Current');
  },

  async 'older versions come in pages until the compaction'({ etcd, tab, link }) {
    const revisions = [];
    for (let version = 1; version <= 26; version += 1) revisions.push(await etcd.put('/long/a', String(version)));
    await etcd.call('kv/compaction', { revision: revisions[2], physical: true });
    await openHistory(tab, link, '/long/a');
    const versions = tab.role('table', 'Versions').locator('td:nth-child(3)');
    const end = tab.detail.getByText('Older versions have been compacted');
    // A page is shorter if the cluster answers slowly, and the page may then have loaded all unasked.
    const more = tab.role('button', 'Show older versions');
    for (await more.or(end).waitFor(); await end.count() === 0; await more.or(end).waitFor()) {
      const count = await versions.count();
      await more.click();
      await versions.nth(count).or(end).first().waitFor();
    }
    await tab.lists(versions, Array.from({ length: 24 }, (_, index) => String(26 - index)));
    const [box, line] = await Promise.all([tab.page.locator('.versions').boundingBox(), end.boundingBox()]);
    assert.ok(line.y + line.height <= box.y + box.height, 'the last line is whole');
  },

  async 'the comparison of random texts is exact and shortest'({ tab, link }) {
    await tab.use(link);
    const wrong = await tab.page.evaluate(async () => {
      const { diffLines } = await import('./diff.js');
      let seed = 1;
      const random = (limit) => (seed = seed * 48271 % 2147483647) % limit;
      const text = (length) => Array.from({ length }, () => 'abc'[random(3)]);
      const common = (a, b) => a.reduce((above, line) => b.reduce((row, other, at) => [...row, line === other ? above[at] + 1 : Math.max(row[at], above[at + 1])], [0]), Array(b.length + 1).fill(0)).at(-1);
      const isRight = (a, b, isShortest) => {
        const rows = diffLines(a, b);
        const without = (change) => rows.filter((row) => row.change !== change).map((row) => row.text).join();
        return without('added') === a.join() && without('removed') === b.join() && (!isShortest || rows.length === a.length + b.length - common(a, b));
      };
      const pairs = Array.from({ length: 2000 }, () => [text(random(12)), text(random(12)), true]);
      return [...pairs, [text(9000), text(9000), false]].find((pair) => !isRight(...pair));
    });
    assert.equal(wrong, undefined);
  },
};
