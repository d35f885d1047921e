// Tests the page of etcdctl ui in Chromium, and prints `ok NAME` or `FAIL NAME: why` for each case.
//
//     node check.js SERVER ETCDCTL FOLDER PORT,PORT,... [BEGINNING OF A NAME]
//
// It needs eight free ports, and the harness's certificates in FOLDER/certificates. The cases share one member and one tab, and each uses keys of its own.
'use strict';

const assert = require('node:assert/strict');
const path = require('node:path');
const { Tab, launch, launchFirefox } = require('./browser');
const { Proxy } = require('./proxy');
const { runEtcdctl, startCluster, startSecureMember, startUi } = require('./servers');

const GROUPS = ['shell', 'keys', 'editor', 'conflicts', 'history', 'secrets', 'folders', 'cluster', 'health', 'liveness', 'users', 'usage', 'bad-input', 'accessibility'];
async function main([server, etcdctl, folder, portList, only = '']) {
  const ports = portList.split(',').map(Number);
  const [[etcd], browser] = await Promise.all([startCluster(server, folder, ports.slice(0, 2)), launch()]);
  const [ui, tab] = await Promise.all([startUi(etcdctl, [etcd], ['--write', `--max-request-bytes=${8 << 20}`]), Tab.open(browser)]);
  const cases = GROUPS.flatMap((group) => Object.entries(require(`./cases/${group}`)).map(([name, run]) => [`${group}, ${name}`, run]));
  const certificates = path.join(folder, 'certificates');
  const ctl = (member, ...args) => runEtcdctl(etcdctl, member, args);
  const totals = { passed: 0, failed: 0 };
  for (const [index, [name, run]] of cases.entries()) {
    if (!name.startsWith(only)) continue;
    // What a case starts for itself ends with it.
    const started = [];
    const keep = (thing) => {
      started.push(...[thing].flat());
      return thing;
    };
    const cluster = async (size, options) => {
      const members = keep(await startCluster(server, path.join(folder, `case-${index}`), ports.slice(2, 2 + 2 * size), options));
      keep(members.flatMap((member) => member.proxy ?? []));
      return members;
    };
    const proxy = async (member) => keep(await Proxy.start(member.url));
    const secureMember = async () => keep(await startSecureMember(server, path.join(folder, `case-${index}`), ports.slice(2), certificates));
    const others = [];
    const secondTab = async () => {
      const other = await Tab.open(browser);
      others.push(other);
      keep({ kill: () => other.close() });
      return other;
    };
    const firefoxPage = async () => {
      const firefox = await launchFirefox();
      keep({ kill: () => firefox.close() });
      return firefox.newPage();
    };
    const begun = Date.now();
    try {
      await run({ etcd, tab, link: ui.link, cluster, proxy, secureMember, certificates, ctl, secondTab, firefoxPage, ui: async (members, flags) => keep(await startUi(etcdctl, members, flags)) });
      assert.deepEqual([tab, ...others].flatMap(({ problems }) => problems), []);
      console.log(`ok ${name}: ${Date.now() - begun} ms`);
      totals.passed += 1;
    } catch (error) {
      const place = /cases\/[\w-]+\.js:\d+/.exec(error.stack) ?? '';
      console.log(`FAIL ${name}: ${place} ${[...tab.problems, error.message].join(' ').replace(/\s+/g, ' ').slice(0, 1500)}`);
      totals.failed += 1;
      tab.link = null;
      await tab.page.screenshot({ path: path.join(folder, `failure-${index}.png`) });
    }
    tab.problems.length = 0;
    await tab.page.context().clearCookies();
    await Promise.all(started.map((thing) => thing.kill()));
  }
  await Promise.all([browser.close(), ui.kill(), etcd.kill()]);
  console.log(`${totals.passed} passed, ${totals.failed} failed`);
  return totals.failed === 0 ? 0 : 1;
}

main(process.argv.slice(2)).then(process.exit, (error) => {
  console.error(error);
  process.exit(2);
});
