// Copy, rename, delete, export and import.
'use strict';

const assert = require('node:assert/strict');
const { eventually } = require('../servers');

const TRIGGER = 'hold the responses';

async function begin(tab, link, folder, action, target) {
  await tab.use(link);
  await tab.show(folder);
  await tab.press(action);
  if (!target) return;
  await tab.dialog.getByLabel('To folder').fill(target);
  await tab.press('Preview');
}

async function finish(tab, action) {
  await tab.press(action);
  await tab.confirm('Close');
}

// Begins to rename 300 keys from /from/ to /to/, and holds it after its first transaction.
async function beginHeldRename({ tab, cluster, proxy, ui }) {
  const [etcd] = await cluster(1);
  await etcd.putAll(Array.from({ length: 300 }, (_, index) => [`/from/${index}`, index === 0 ? TRIGGER : `v${index}`]));
  const before = await etcd.below('/from/');
  const gate = await proxy(etcd);
  const { link } = await ui([gate], ['--write', '--command-timeout=10m', '--keepalive-time=10m']);
  await begin(tab, link, '/from/', 'Rename', '/to/');
  gate.holdAfter(TRIGGER);
  await tab.press('Rename 300 keys');
  await eventually(async () => assert.ok(await etcd.get('/to/0')));
  return { etcd, gate, before };
}

module.exports = {
  async 'a rename outlasts Back and a reload, and names what a live writer has left behind'(context) {
    const { tab } = context;
    const { etcd, gate } = await beginHeldRename(context);
    await tab.staysOnLeaving('The operation is still running');
    await etcd.putAll([['/from/0', 'again'], ['/from/00', 'new']]);
    gate.release();
    await tab.reads(tab.dialog.getByRole('alert'), /still in "\/from\/".*Finished 300 of 300/);
    await tab.lists(tab.role('table', 'Changed keys').getByRole('cell'), ['/from/0', '/from/00']);
    assert.deepEqual([await etcd.below('/from/'), await etcd.count('/to/')], [{ '0': 'again', '00': 'new' }, 300]);
  },

  async 'a rename whose member fails loses no key, and a new preview finishes it'(context) {
    const { tab } = context;
    const { etcd, gate, before } = await beginHeldRename(context);
    await etcd.kill();
    gate.cut(TRIGGER);
    gate.release();
    await tab.reads(tab.dialog.getByRole('alert'), 'The transaction for the first 63 keys may have taken effect');
    gate.cut('no request has this');
    etcd.spawn([etcd]);
    await etcd.healthy();
    await tab.press('Preview again');
    await finish(tab, 'Rename 237 keys');
    assert.deepEqual([await etcd.below('/from/'), await etcd.below('/to/')], [{}, before]);
  },

  async 'a rename outlasts a failover, or a new preview finishes it'({ tab, cluster, proxy, ui }) {
    const members = await cluster(3);
    await members[0].putAll(Array.from({ length: 300 }, (_, index) => [`/from/${index}`, index === 0 ? TRIGGER : `v${index}`]));
    const before = await members[0].below('/from/');
    const statuses = await Promise.all(members.map((member) => member.call('maintenance/status')));
    const leader = members[statuses.findIndex((status) => status.leader === status.header.member_id)];
    const follower = members.find((member) => member !== leader);
    const gate = await proxy(follower);
    await begin(tab, (await ui([gate], ['--write', '--command-timeout=10m', '--keepalive-time=10m'])).link, '/from/', 'Rename', '/to/');
    gate.holdAfter(TRIGGER);
    await tab.press('Rename 300 keys');
    await eventually(async () => assert.ok(await follower.get('/to/0')));
    await leader.kill();
    gate.release();
    await tab.dialog.getByRole('alert').waitFor();
    await eventually(() => follower.put('/elected', ''));
    const [left, moved] = [await follower.below('/from/'), await follower.below('/to/')];
    assert.deepEqual({ ...left, ...moved }, before);
    if (Object.keys(left).length > 0) {
      await tab.press('Preview again');
      await tab.press(`Rename ${Object.keys(left).length} keys`);
    }
    await tab.confirm('Close');
    assert.deepEqual([await follower.below('/from/'), await follower.below('/to/')], [{}, before]);
  },

  async 'Enter repeats a preview, and does not apply it'({ etcd, tab, link }) {
    await etcd.put('/entered/from/a', '1');
    await begin(tab, link, '/entered/from/', 'Rename');
    await tab.dialog.getByLabel('To folder').fill('/entered/to/');
    for (let count = 0; count < 2; count += 1) {
      await Promise.all([tab.page.waitForResponse('**/api/preview'), tab.type('Enter')]);
      await tab.role('button', 'Rename 1 key').waitFor();
    }
    await tab.confirm('Cancel');
    assert.deepEqual(await etcd.below('/entered/'), { 'from/a': '1' });
  },

  async 'a copy shows its preview and its progress'({ etcd, tab, link }) {
    await etcd.putAll(Array.from({ length: 300 }, (_, index) => [`/copy/from/${index}`, `v${index}`]));
    await begin(tab, link, '/copy/from/', 'Copy', '/copy/to');
    await tab.reads(tab.dialog, /New: 300.*\/copy\/from\/0\/copy\/to\/0.*and 250 more/);
    assert.equal(await etcd.count('/copy/to/'), 0);
    // The request is held back, so that the progress is seen however fast the copy is.
    const held = new Promise((resolve) => { tab.page.route('**/api/apply', (route) => resolve(route), { times: 1 }); });
    await tab.press('Copy 300 keys');
    await tab.role('progressbar', 'Progress').waitFor();
    await tab.role('button', 'Stop').waitFor();
    await (await held).continue();
    await tab.confirm('Close');
    assert.deepEqual(await etcd.below('/copy/to/'), await etcd.below('/copy/from/'));
    await tab.role('heading', 'to/').waitFor();
  },

  async 'Stop ends a rename, and a new preview finishes it'({ tab, cluster, ui }) {
    const [etcd] = await cluster(1);
    await etcd.putAll(Array.from({ length: 300 }, (_, index) => [`/from/${index}`, `v${index}`]));
    const before = await etcd.below('/from/');
    const { link } = await ui([etcd], ['--write', '--command-timeout=10m', '--keepalive-time=10m']);
    await begin(tab, link, '/from/', 'Rename', '/to/');
    await tab.reads(tab.dialog, 'New: 300');
    const pressFor = (name, route) => Promise.all([tab.page.waitForResponse(`**/api/${route}`), tab.press(name)]);
    // The operation has begun when Stop is pressed, and cannot have ended.
    await etcd.whilePaused(async () => {
      await pressFor('Rename 300 keys', 'apply');
      await pressFor('Stop', 'cancel');
    });
    await tab.reads(tab.dialog.getByRole('alert'), 'Cancelled. Nothing was written.');
    assert.deepEqual([await etcd.below('/from/'), await etcd.below('/to/')], [before, {}]);
    await tab.press('Preview again');
    await finish(tab, 'Rename 300 keys');
    assert.deepEqual([await etcd.below('/from/'), await etcd.below('/to/')], [{}, before]);
  },

  async 'a rename asks about conflicts'({ etcd, tab, link }) {
    await etcd.putAll([['/move/from/a', '1'], ['/move/from/b', '2'], ['/move/to/b', 'other']]);
    await begin(tab, link, '/move/from/', 'Rename', '/move/from/inside/');
    await tab.dialog.getByRole('alert').waitFor();
    await tab.dialog.getByLabel('To folder').fill('/move/to/');
    await tab.press('Preview');
    await tab.reads(tab.role('table', 'Conflicts'), '/move/to/b');
    assert.ok(await tab.role('button', 'Rename 2 keys').isDisabled());
    await tab.role('radio', 'Overwrite them').check();
    await finish(tab, 'Rename 2 keys');
    assert.deepEqual(await etcd.below('/move/'), { 'to/a': '1', 'to/b': '2' });
  },

  async 'a deletion stops if a key has changed since the preview'({ etcd, tab, link }) {
    await etcd.putAll([['/drop/it/a', '1'], ['/drop/it/b', '2'], ['/drop/item', 'stays']]);
    await begin(tab, link, '/drop/it/', 'Delete');
    await tab.reads(tab.dialog, 'Delete: 2');
    await etcd.put('/drop/it/b', 'new');
    await tab.press('Delete 2 keys');
    await tab.reads(tab.role('table', 'Changed keys'), '/drop/it/b');
    assert.equal(await etcd.count('/drop/it/'), 2);
    await tab.press('Preview again');
    await finish(tab, 'Delete 2 keys');
    assert.deepEqual(await etcd.below('/drop/'), { item: 'stays' });
  },

  async 'an export is imported into another folder'({ etcd, tab, link }) {
    await etcd.putAll([['/out/text', 'é\n'], ['/out/empty', ''], [Buffer.from('/out/\xff\0', 'latin1'), Buffer.from([0, 200, 255])]]);
    await begin(tab, link, '/out/', 'Export');
    const file = await tab.download('Export 3 keys');
    await tab.reads(tab.page.getByRole('status'), 'Exported 3 keys');
    await tab.show('/in/');
    await tab.press('Import');
    await tab.upload('Exported file', 'not an export');
    await tab.press('Preview');
    await tab.dialog.getByRole('alert').waitFor();
    await tab.upload('Exported file', file);
    await tab.press('Preview');
    await finish(tab, 'Import 3 keys');
    assert.deepEqual(await etcd.below('/in/'), await etcd.below('/out/'));
  },

  async 'an import after another client has written keeps that write'({ etcd, tab, link }) {
    await etcd.putAll([['/again/changed', 'old'], ['/again/lost', 'old'], ['/again/same', 'old']]);
    await begin(tab, link, '/again/', 'Export');
    const file = await tab.download('Export 3 keys');
    await tab.page.locator('dialog').waitFor({ state: 'detached' });
    await etcd.put('/again/changed', 'theirs');
    await etcd.delete('/again/lost');
    await tab.press('Import');
    await tab.upload('Exported file', file);
    await tab.press('Preview');
    await tab.lists(tab.role('table', 'Conflicts').getByRole('cell'), ['/again/changed']);
    await tab.reads(tab.dialog, 'deleted since the export: 1 key');
    assert.ok(await tab.role('button', 'Import 3 keys').isDisabled());
    await tab.role('radio', 'Keep their current values').check();
    await finish(tab, 'Import 2 keys');
    assert.deepEqual(await etcd.below('/again/'), { changed: 'theirs', lost: 'old', same: 'old' });
  },
};
