// Binary keys, large values, markup in data, and members that die.
'use strict';

const assert = require('node:assert/strict');
const { eventually } = require('../servers');

const MARKUP = '<script>alert(1)</script><img src=x onerror=alert(2)>';

module.exports = {
  async 'binary keys are listed, found, linked and edited'({ etcd, tab, link }) {
    const key = Buffer.concat([Buffer.from('/binary/\xff\0\n%41\\/\x1b[31m', 'latin1'), Buffer.from('\u202eé')]);
    const [folder, name] = [String.raw`\xff\x00\n%41\\/`, String.raw`\x1b[31m\u202eé`];
    await etcd.put(key, Buffer.from([0, 1, 254, 255]));
    await tab.load(link);
    for (const node of ['binary/', folder, name]) await tab.node(node).click();
    await tab.reads(tab.role('region', 'Value'), '00 01 fe ff');
    await tab.page.reload();
    await tab.role('heading', name).waitFor();
    await tab.search.fill(`/binary/${folder}${name}`);
    await tab.lists(tab.page.getByRole('treeitem'), [`/binary/${folder}${name}`]);
    await tab.press('Edit');
    await tab.upload('File', [255, 0]);
    await tab.confirm('Save');
    assert.deepEqual(await etcd.get(key), Buffer.from([255, 0]));
  },

  async 'blanks at the ends of a key are visible'({ etcd, tab, link }) {
    const names = [['a', 'a'], ['a ', 'a\\x20'], ['a  ', 'a\\x20\\x20'], [' a', '\\x20a'], [' ', '\\x20'], ['a b', 'a b'], ['a\t', 'a\\t'], ['a\n', 'a\\n'],
      ['a\u00a0', 'a\\u00a0'], ['a\u3164', 'a\\u3164'], ['a\\x20', 'a\\\\x20']];
    const long = `/blanks/${'x'.repeat(2000)} `;
    for (const key of [...names.map(([name]) => `/blanks/${name}`), long]) await etcd.put(key, 'v');
    await tab.load(link);
    await tab.node('blanks/').click();
    for (const [name, text] of names) {
      await tab.node(text).click();
      await tab.role('heading', text).waitFor();
      await tab.press('Delete');
      await tab.lists(tab.dialog.locator('.mono'), [`/blanks/${name.startsWith(' ') && name !== ' ' ? name : text}`]);
      await tab.confirm('Cancel');
    }
    await tab.show(long);
    await tab.reads(tab.detail.getByRole('heading', { level: 1 }), /x…x+\\x20$/);
    await tab.press('Delete');
    await tab.reads(tab.dialog.locator('.mono'), /x…x+\\x20$/);
    await tab.confirm('Cancel');
    await tab.search.fill('/blanks/a\\x20\\x20');
    await tab.lists(tab.page.getByRole('treeitem'), ['/blanks/a\\x20\\x20']);
  },

  async 'values of several megabytes are cut, compared and downloaded whole'({ etcd, tab, link }) {
    const lines = Buffer.from(Array.from({ length: 300_000 }, (_, index) => `line ${index}\n`).join(''));
    await etcd.put('/large/a', 'x'.repeat(5 << 20));
    await etcd.put('/large/a', lines);
    await tab.use(link);
    await tab.show('/large/a');
    await tab.reads(tab.detail, 'Only the beginning of 3.5 MB is shown');
    const shown = tab.role('region', 'Value').locator('code');
    const before = await shown.count();
    await tab.detail.getByText('Show more').click();
    assert.equal(await shown.count(), 2 * before);
    assert.ok(lines.equals(await tab.download('Download')));
    await tab.role('tab', 'History').click();
    await tab.reads(tab.detail, 'Only the beginnings of these large values are compared');
    await tab.press('Restore this version');
    await tab.confirm('Restore');
    assert.equal((await etcd.get('/large/a')).length, 5 << 20);
  },

  async 'markup in keys, values and names stays text'({ etcd, tab, link }) {
    const key = `/markup/${MARKUP}`;
    const main = tab.page.getByRole('main');
    async function isText(locator) {
      await tab.reads(locator, MARKUP);
      assert.equal(await tab.page.locator('body script, body img').count(), 0);
    }
    await etcd.put(key, MARKUP);
    await etcd.put(key, JSON.stringify({ [MARKUP]: MARKUP }));
    await etcd.grant(MARKUP, MARKUP, key, 'READWRITE');
    await tab.use(link);
    await tab.show(key);
    await isText(tab.role('region', 'Value'));
    await tab.role('tab', 'History').click();
    await isText(tab.role('region', 'Comparison'));
    await tab.search.fill('/markup/<');
    await isText(tab.page.getByRole('tree'));
    await tab.show('/markup/');
    await tab.press('Delete');
    await isText(tab.dialog);
    await tab.confirm('Cancel');
    await tab.screen('Users and roles');
    await isText(main.getByRole('table', { name: 'Users' }));
    await isText(main.getByRole('table', { name: 'Roles' }));
  },

  async 'the page outlives the death of the leader, then of all members'({ tab, cluster, ui }) {
    const members = await cluster(3);
    await members[0].put('/alive/a', 'before');
    const statuses = await Promise.all(members.map((member) => member.call('maintenance/status')));
    const leader = members[statuses.findIndex((status) => status.leader === status.header.member_id)];
    const others = members.filter((member) => member !== leader);
    await tab.load((await ui([leader, ...others], ['--command-timeout=2s'])).link);
    await tab.show('/alive/a');
    await tab.reads(tab.detail, 'before');
    await leader.kill();
    await eventually(() => others[0].put('/alive/a', 'after'));
    await tab.reads(tab.detail, 'after');
    await tab.screen('Cluster');
    const main = tab.page.getByRole('main');
    await tab.reads(main, new RegExp(`Leader(${others[0].name}|${others[1].name}).*${leader.name} does not answer`, 's'));
    await tab.reads(tab.page.getByRole('row', { name: new RegExp(`^${leader.name}`) }), 'Unreachable');
    await tab.reads(tab.page.getByRole('banner'), 'Health: ');
    await others[0].kill();
    await tab.reads(main, /HealthCritical.*LeaderNone.*no member that answers has a quorum/s);
    assert.doesNotMatch(await main.textContent(), /No member responds/);
    await others[1].kill();
    await tab.reads(main, 'No member responds');
    await tab.reads(tab.page.getByRole('banner'), 'What you see may be out of date');
    for (const member of members) member.spawn(members);
    await eventually(() => leader.put('/alive/a', 'again'));
    await eventually(async () => assert.doesNotMatch(await main.textContent(), /Unreachable|does not answer|endpoint answers|quorum/));
    await tab.screen('Keys');
    await tab.reads(tab.detail, 'again');
    await tab.reads(tab.page.getByRole('banner'), 'Live');
  },
};
