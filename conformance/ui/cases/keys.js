// The tree, the search, values, editing and live updates.
'use strict';

const assert = require('node:assert/strict');
const { eventually } = require('../servers');

const numbered = (prefix, count) => Array.from({ length: count }, (_, index) => [prefix + String(index).padStart(3, '0'), 'v']);
// A protobuf field of bytes that is shorter than 128.
const field = (number, ...parts) => {
  const bytes = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.from([number << 3 | 2, bytes.length]), bytes]);
};

module.exports = {
  async 'the tree loads one level and one page at a time'({ etcd, tab, link }) {
    await etcd.putAll([...numbered('/paged/many/k', 250), ['/paged/other/deep', 'v']]);
    const asked = new Set();
    const note = (request) => request.url().endsWith('/api/list') && asked.add(atob(request.postDataJSON().prefix));
    tab.page.on('request', note);
    await tab.load(link);
    await tab.node('paged/').click();
    await tab.node('other/').waitFor();
    tab.page.off('request', note);
    assert.deepEqual([...asked].sort(), ['', '/', '/paged/']);
    await tab.node('many/').click();
    await tab.node('k199').waitFor();
    assert.equal(await tab.node('k200').count(), 0);
    await tab.node('Show more').click();
    await tab.hasFocus(tab.node('k200'));
    assert.equal(await tab.node('k249').getAttribute('aria-setsize'), '250');
    assert.equal(await tab.node('Show more').count(), 0);
    await tab.press('Count all keys');
    await tab.reads(tab.detail, '250 keys at revision');
  },

  async 'the search finds keys by prefix'({ etcd, tab, link }) {
    await etcd.putAll([['/find/apple', '1'], ['/find/apricot/stone', 'hard'], ['/find/banana', '3']]);
    await tab.load(link);
    const search = tab.search;
    await search.fill('/find/ap');
    await tab.lists(tab.page.getByRole('treeitem'), ['/find/apple', '/find/apricot/stone']);
    await tab.node('/find/apricot/stone').click();
    await tab.reads(tab.role('region', 'Value'), 'hard');
    await search.fill('/find/z');
    await tab.reads(tab.page.getByRole('main'), 'No key has this prefix');
    await search.fill('');
    await tab.node('stone').waitFor();
  },

  async 'the search finds parts of names'({ etcd, tab, link }) {
    await etcd.putAll([['/parts/eu/Quince.json', '1'], ['/parts/us/quince.yaml', '2'], ['/parts/a*b', '3']]);
    await tab.load(link);
    for (const [text, keys] of [
      ['quince', ['/parts/eu/Quince.json', '/parts/us/quince.yaml']],
      ['quince*json', ['/parts/eu/Quince.json']],
      ['/parts/u*quince', ['/parts/us/quince.yaml']],
      [String.raw`a\x2ab`, ['/parts/a*b']],
    ]) {
      await tab.search.fill(text);
      await tab.lists(tab.page.getByRole('treeitem'), keys);
    }
    await tab.search.fill('^quince');
    await tab.reads(tab.page.getByRole('main'), '0 keysNo key has this prefix');
  },

  async 'the search finds parts of values, and reads them only after Enter'({ etcd, tab, link }) {
    const secret = JSON.stringify({ apiVersion: 'v1', kind: 'Secret', data: { host: 'medlar', word: 'opensesame' } });
    await etcd.putAll([['/values/a', 'host: Medlar\nport: 1'], ['/values/b', Buffer.from([0xff, 0x00, 0xfe])], ['/values/c', secret], ['/values/medlar', '']]);
    await tab.load(link);
    const [values, main, requests] = [tab.role('searchbox', 'Search the values'), tab.page.getByRole('main'), []];
    const record = (request) => request.url().endsWith('/search') && requests.push(request.postDataJSON().value_parts.map(atob).join('*'));
    tab.page.on('request', record);
    const searches = [
      ['', 'medlar', ['/values/a', '/values/c']],
      ['', 'medlar*port', ['/values/a']],
      ['/values/*c', 'host', ['/values/c']],
      ['/values/', String.raw`\x00\xfe`, ['/values/b']],
    ];
    for (const [name, value, keys] of searches) {
      await values.selectText();
      await values.pressSequentially(value);
      await tab.search.fill(name);
      await tab.reads(main, 'Press Enter to search the values');
      await tab.type('Enter');
      await tab.lists(tab.page.getByRole('treeitem'), keys);
    }
    tab.page.off('request', record);
    assert.deepEqual([...new Set(requests)], ['medlar', 'medlar*port', 'host', '\x00\xfe']);
    await etcd.putAll([['/values/b', ''], ['/values/d', Buffer.from([0x00, 0xfe])]]);
    await tab.type('Enter');
    await tab.lists(tab.page.getByRole('treeitem'), ['/values/d']);
    await tab.type('ArrowDown');
    await tab.hasFocus(tab.node('/values/d'));
    await values.fill('port*medlar');
    await tab.type('Enter');
    await tab.reads(main, '0 keysNo value contains this');
    await values.fill('');
    await tab.node('/values/medlar').waitFor();
  },

  async 'a folder shows more entries on request'({ etcd, tab, link }) {
    await etcd.putAll(numbered('/rows/k', 130));
    await tab.use(link);
    await tab.show('/rows/');
    const rows = tab.role('table', 'Contents').getByRole('link');
    for (const count of [12, 112, 130]) {
      await tab.lists(rows, numbered('k', count).map(([name]) => name));
      if (count < 130) await tab.press('Show more entries');
    }
    assert.equal(await tab.role('button', 'Show more entries').count(), 0);
  },

  async 'JSON is edited indented, Escape warns of an edit, and buttons copy'({ etcd, tab, link }) {
    await etcd.put('/editor/a', '{"text":"a  \\" b","size":1.50}');
    await tab.use(link);
    await tab.show('/editor/a');
    await tab.press('Edit');
    const editor = tab.role('textbox', 'Value');
    assert.equal(await editor.inputValue(), '{\n  "text": "a  \\" b",\n  "size": 1.50\n}');
    await editor.fill((await editor.inputValue()).replace('1.50', '2.50'));
    await tab.type('Escape');
    await tab.reads(tab.dialog, 'Your changes are not saved');
    await tab.confirm('Save');
    const saved = '{"text":"a  \\" b","size":2.50}';
    assert.deepEqual(await etcd.below('/editor/'), { a: saved });
    await tab.reads(tab.role('region', 'Value'), '2.50');
    await tab.page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
    for (const [button, text] of [['Copy key', '/editor/a'], ['Copy value', saved]]) {
      await tab.press(button);
      await eventually(async () => assert.equal(await tab.page.evaluate(() => navigator.clipboard.readText()), text));
    }
    await tab.press('Edit');
    await editor.fill('lost');
    await tab.type('Escape', 'Escape');
    await tab.page.locator('dialog').waitFor({ state: 'detached' });
  },

  async 'a new key gets a time to live, and goes with its lease'({ etcd, tab, link }) {
    await tab.use(link);
    await tab.press('New key');
    await tab.role('textbox', 'Key').fill('/mortal/a');
    await tab.dialog.getByLabel('Lease TTL').fill('3600');
    await tab.confirm('Create');
    await tab.detail.getByRole('definition').getByRole('button').click();
    await tab.reads(tab.dialog, /Granted TTL1 h.*\/mortal\/a/);
    const [{ ID }] = (await etcd.call('lease/leases')).leases;
    await etcd.put('/mortal/b', '', ID);
    await tab.press('Revoke and delete 1 key');
    await tab.reads(tab.dialog, /Nothing was revoked.*\/mortal\/a\/mortal\/b/);
    assert.equal(await etcd.count('/mortal/'), 2);
    await tab.confirm('Revoke and delete 2 keys');
    assert.equal(await etcd.count('/mortal/'), 0);
  },

  async 'the keyboard alone finds, opens and edits a key'({ etcd, tab, link }) {
    await etcd.putAll([['/typed/alpha', '1'], ['/typed/beta/x', '2'], ['/typed/gamma', '3']]);
    await tab.load(link);
    await tab.node('typed/').waitFor();
    await tab.type('/');
    await tab.hasFocus(tab.search);
    await tab.type('ArrowDown', 'End');
    await tab.hasFocus(tab.page.getByRole('treeitem').last());
    await tab.type('Home', 't', 'ArrowRight');
    await tab.node('gamma').waitFor();
    await tab.type('ArrowRight', 'ArrowDown', 'ArrowRight');
    await tab.node('x').waitFor();
    await tab.type('ArrowDown', 'ArrowLeft', 'ArrowLeft');
    await tab.node('x').waitFor({ state: 'detached' });
    await tab.hasFocus(tab.node('beta/'));
    await tab.type('ArrowUp', 'Enter');
    await tab.reads(tab.role('region', 'Value'), '1');
    assert.equal(await tab.node('alpha').evaluate((node) => getComputedStyle(node).outlineStyle), 'solid');
    // Three links to the folders above come first, then two buttons that copy, and Download.
    await tab.type('Tab', 'Tab', 'Tab', 'Tab', 'Tab', 'Tab', 'Tab', 'Enter');
    await tab.hasFocus(tab.role('textbox', 'Value'));
    await tab.type('Escape');
    await tab.page.locator('dialog').waitFor({ state: 'detached' });
    await tab.hasFocus(tab.role('button', 'Edit'));
    await tab.type('Enter', 'End', '7', 'Tab', 'Tab', 'Tab', 'Enter');
    await tab.reads(tab.role('region', 'Value'), '17');
    await tab.hasFocus(tab.role('button', 'Edit'));
    await tab.type('Tab', 'Tab', 'ArrowRight');
    await tab.role('table', 'Versions').waitFor();
  },

  async 'JSON, YAML and the protobuf of Kubernetes are readable'({ etcd, tab, link }) {
    const pod = Buffer.concat([Buffer.from('k8s\0'), field(1, field(1, 'v1'), field(2, 'Pod')), field(2, field(1, field(1, 'web-0'), field(3, 'shop')))]);
    await etcd.putAll([['/values/json', '{"id":12345678901234567890,"on":"yes"}'], ['/values/yaml', '# note\nname: web\nports:\n  - 80\n'], ['/values/pod', pod], ['/values/empty', '']]);
    await tab.use(link);
    const value = tab.role('region', 'Value');
    await tab.show('/values/json');
    await tab.lists(value.locator('code'), ['{', '  "id": 12345678901234567890,', '  "on": "yes"', '}']);
    await tab.lists(value.locator('.token-name'), ['"id"', '"on"']);
    await tab.show('/values/yaml');
    await tab.lists(value.locator('[class^=token]'), ['# note', 'name', 'ports', '80']);
    await tab.show('/values/pod');
    await tab.reads(tab.detail, /Kubernetes protobuf.*v1 Pod.*name: "?web-0/);
    assert.deepEqual(await tab.download('Download'), pod);
    await tab.show('/values/empty');
    await tab.reads(tab.detail, 'The value is empty');
  },

  async 'a key is created, edited with its line endings, and deleted'({ etcd, tab, link }) {
    await etcd.put('/edit/windows', 'a\r\nb\r\n');
    await tab.use(link);
    await tab.show('/edit/');
    await tab.press('New key');
    await tab.role('textbox', 'Key').fill('/edit/windows');
    await tab.press('Create');
    await tab.reads(tab.dialog, 'exists already');
    await tab.role('textbox', 'Key').fill('/edit/größe');
    await tab.role('textbox', 'Value').fill('süß');
    await tab.confirm('Create');
    await tab.reads(tab.role('region', 'Value'), 'süß');
    await tab.press('Delete');
    await tab.confirm('Delete');
    await tab.reads(tab.detail, 'This key does not exist');
    await tab.show('/edit/windows');
    await tab.press('Edit');
    await tab.role('textbox', 'Value').fill('a\nc\n');
    await tab.confirm('Save');
    assert.deepEqual(await etcd.below('/edit/'), { windows: 'a\r\nc\r\n' });
  },

  async 'an edit does not overwrite the write of another client unasked'({ etcd, tab, link }) {
    await etcd.put('/race/a', 'first');
    await tab.use(link);
    await tab.show('/race/a');
    await tab.press('Edit');
    await tab.role('textbox', 'Value').fill('mine');
    const revision = await etcd.put('/race/a', 'theirs');
    // The live update must not move the revision that the editor checks.
    await tab.reads(tab.page.locator('.detail'), 'theirs');
    // Enter repeats the attempt, and confirms nothing.
    await tab.role('button', 'Save').focus();
    for (let count = 0; count < 2; count += 1) {
      await Promise.all([tab.page.waitForResponse('**/api/put'), tab.type('Enter')]);
      await tab.dialog.locator('[type=submit][aria-disabled=false]').waitFor();
    }
    await tab.reads(tab.dialog, `The key was written at revision ${revision}`);
    await tab.lists(tab.dialog.locator('del, ins'), ['theirs', 'mine']);
    assert.deepEqual(await etcd.below('/race/'), { a: 'theirs' });
    // A confirmation applies to the write that it has shown, and not to the next one.
    await etcd.put('/race/a', 'theirs again');
    await tab.role('button', 'Save anyway').press('Enter');
    await tab.lists(tab.dialog.locator('del, ins'), ['theirs again', 'mine']);
    assert.equal(await tab.dialog.locator('button:focus').count(), 0);
    await tab.confirm('Save anyway');
    assert.deepEqual(await etcd.below('/race/'), { a: 'mine' });
  },

  async 'a draft survives Back and a reload, and an expired lease is not dropped unasked'({ etcd, tab, link }) {
    await etcd.call('lease/grant', { ID: 0xdad, TTL: 3000 });
    await etcd.put('/draft/a', 'first', 0xdad);
    await tab.use(link);
    await tab.show('/draft/a');
    await tab.press('Edit');
    await tab.role('textbox', 'Value').fill('draft');
    await tab.staysOnLeaving('Your changes are not saved');
    await etcd.call('lease/revoke', { ID: 0xdad });
    await tab.press('Save');
    await tab.reads(tab.dialog, 'lease 0000000000000dad has ended');
    await tab.confirm('Save without a lease');
    assert.deepEqual(await etcd.below('/draft/'), { a: 'draft' });
  },

  async 'a save that got no answer is not blamed on another client'({ etcd, tab, link }) {
    await etcd.put('/unanswered/a', 'first');
    await tab.use(link);
    await tab.show('/unanswered/a');
    await tab.press('Edit');
    await tab.role('textbox', 'Value').fill('mine');
    await tab.page.route('**/api/put', (route) => route.fetch().then(() => route.abort()), { times: 1 });
    await tab.press('Save');
    await tab.reads(tab.dialog.getByRole('alert'), 'does not respond');
    await tab.press('Save');
    await tab.reads(tab.dialog, /your earlier attempt.*The values are identical/);
    await tab.confirm('Cancel');
  },

  async 'a search drops a deleted key, and recent changes outlive a reload'({ etcd, tab, link }) {
    await etcd.putAll([['/dropped/loquat1', ''], ['/dropped/loquat2', '']]);
    await tab.load(link);
    await tab.search.fill('loquat');
    await tab.lists(tab.page.getByRole('treeitem'), ['/dropped/loquat1', '/dropped/loquat2']);
    await etcd.delete('/dropped/loquat1');
    await tab.lists(tab.page.getByRole('treeitem'), ['/dropped/loquat2']);
    await tab.page.reload();
    await tab.reads(tab.role('table', 'Recent changes'), /loquat1Deleted.*loquat2Created/);
  },

  async 'the tree follows other clients and keeps the focus'({ etcd, tab, link }) {
    await etcd.putAll([['/live/b', '1'], ['/live/gone/x', '1']]);
    await tab.load(link);
    await tab.node('live/').click();
    await tab.node('b').focus();
    const children = tab.page.getByRole('treeitem', { level: 3 });
    await etcd.put('/live/a/new', '1');
    await etcd.delete('/live/gone/x');
    await tab.lists(children, ['a/', 'b']);
    await tab.hasFocus(tab.node('b'));
    await tab.reads(tab.role('table', 'Recent changes'), /\/live\/gone\/xDeleted.*\/live\/a\/newCreated/);
    // So many changes at once are more than the server reports one by one.
    await etcd.putAll([...numbered('/live/c/', 900), ['/live/d', '1']]);
    await tab.lists(children, ['a/', 'b', 'c/', 'd']);
  },
};
