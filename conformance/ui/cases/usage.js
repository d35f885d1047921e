// What fills the database, in the page and in etcdctl usage, and the dialogs that free space.
'use strict';

const assert = require('node:assert/strict');
const { eventually } = require('../servers');

const MARKUP = '<img src=x onerror=alert(1)>';

// 200 keys of 1,000 bytes with their names, and a key of 50,000 bytes that is written 40 times.
async function load(etcd) {
  await etcd.putAll(Array.from({ length: 200 }, (_, index) => [`/app/${index < 150 ? 'a' : 'b'}/${String(index).padStart(3, '0')}`, 'v'.repeat(990)]));
  for (let count = 0; count < 40; count += 1) await etcd.put(`/${MARKUP}`, 'v'.repeat(50_000 - 1 - MARKUP.length));
}

module.exports = {
  async 'etcdctl usage adds up the keys and explains the file'({ cluster, ctl }) {
    const [etcd] = await cluster(1);
    await load(etcd);
    const json = async (...args) => JSON.parse((await ctl(etcd, 'usage', '-w', 'json', ...args)).stdout);
    const { total, rows } = await json('--limit=4');
    assert.deepEqual(total, { keys: 201, bytes: 250_000, writes: 240, written: 0 });
    assert.deepEqual(rows.map(({ text, level, bytes }) => [text, level, bytes]), [['/', 0, 250_000], ['/app/', 1, 200_000], ['/app/a/', 2, 150_000], [`/${MARKUP}`, 1, 50_000]]);
    assert.deepEqual((await json('/app/', '--depth=1', '--sort=keys')).rows.map(({ text, keys }) => [text, keys]), [['/app/a/', 150], ['/app/b/', 50]]);
    // The file follows the writes with a delay.
    await eventually(async () => assert.ok((await json()).file.history_and_overhead >= 39 * 50_000));
    assert.match((await ctl(etcd, 'usage', '--sort=writes')).stdout, /WRITTEN.*\n.*2\.2 MB +\/\n.*2\.0 MB +\/<img/);
    await etcd.put('/\x1b[2J', 'v'.repeat(60_000));
    const { stdout } = await ctl(etcd, 'usage');
    assert.match(stdout, /200 kB +65% +200 +200 +\/app\/\n.*60 kB.*\/\\x1b\[2J\n.*total at revision.*history and overhead.*free space/s);
    for (const [args, message] of [[['--limit=0'], /--limit must be between 1 and 1000/], [['a', 'b'], /one prefix at most/], [['--sort=size'], /bytes, keys or writes/]]) {
      await assert.rejects(ctl(etcd, 'usage', ...args), message);
    }
    await etcd.grant('root', 'root');
    await etcd.grant('ann', 'reader', '/app/b/', 'READ');
    await etcd.call('auth/enable');
    await assert.rejects(ctl(etcd, 'usage'), /requires a login/);
    assert.match((await ctl(etcd, 'usage', '--user=ann:secret')).stdout, /50 kB +100% +50 +50 +total.*\nOnly the keys that this user may read/);
  },

  async 'the page ranks folders, and compacting and defragmenting shrink the file'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await load(etcd);
    await tab.load((await ui([etcd], ['--write'])).link);
    await tab.screen('Usage');
    await tab.press('Measure');
    const rows = tab.role('table', 'Largest folders and keys').locator('tbody tr');
    await tab.reads(rows, /^\/250 kB201240\napp\/200 kB200200\na\/150 kB150150\n/);
    await tab.reads(rows, `${MARKUP}50 kB140`);
    await tab.role('radio', 'Writes').check();
    await tab.reads(rows, /^\/250 kB2012402\.2 MB\n<img.*50 kB1402\.0 MB\napp\//);
    await tab.reads(tab.page.getByRole('main'), /Measured on \d+ \w+ \d{4}, [\d:]+, at revision.*They include deleted keys/);
    await tab.role('link', 'app/').click();
    await tab.press('Show sizes');
    await tab.lists(rows, ['a/150 kB150150', 'b/50 kB5050']);

    const size = async () => Number((await etcd.call('maintenance/status')).dbSize);
    await eventually(async () => assert.ok(await size() > 2_000_000));
    await tab.screen('Cluster');
    await tab.press('Compact');
    await tab.confirm('Compact');
    await assert.rejects(etcd.call('kv/range', { key: 'YQ==', revision: 2 }), /compacted/);
    await tab.press('Defragment');
    await tab.reads(tab.dialog.getByRole('option'), /^m1 \(leader\): [\d.]+ MB, of which .* free$/);
    await tab.confirm('Defragment');
    await tab.reads(tab.page.getByRole('status'), 'm1 is defragmented');
    assert.ok(await size() < 1_000_000);
    assert.equal(await etcd.count('/'), 201);
  },
};
