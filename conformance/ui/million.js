// Measures the page with a million keys: half in one flat folder, half in a tree of three levels.
//
//     node million.js SERVER ETCDCTL FOLDER PORT,PORT
//
// Each time is taken in the browser, from the input until the frame that shows the result. Keys that FOLDER has from an
// earlier run are not loaded again.
'use strict';

const { Tab, launch } = require('./browser');
const { startCluster, startUi } = require('./servers');

const HALF = 500_000;
const ROUNDS = 5;
const WRITERS = 4;
const BATCH = 1280;
const START_PATIENCE = 300_000;

const digits = (number, count) => String(Math.floor(number)).padStart(count, '0');
const LAYOUTS = {
  '/flat/': (index) => `key-${digits(index, 6)}`,
  '/deep/': (index) => `d${digits(index / 10_000, 2)}/d${digits(index / 100 % 100, 2)}/key-${digits(index % 100, 2)}`,
};

async function load(etcd) {
  const value = 'v'.repeat(100);
  for (const [prefix, name] of Object.entries(LAYOUTS)) {
    if (await etcd.count(prefix) >= HALF) continue;
    let next = 0;
    const writer = async () => {
      while (next < HALF) {
        const first = next;
        next += BATCH;
        await etcd.putAll(Array.from({ length: Math.min(BATCH, HALF - first) }, (_, index) => [prefix + name(first + index), value]));
      }
    };
    await Promise.all(Array.from({ length: WRITERS }, writer));
  }
}

// Runs in the browser. Defines `shown`, which resolves with the time of the first frame that has an element with a text.
function instrument() {
  window.elementWith = (selector, text) => [...document.querySelectorAll(selector)].find((element) => element.textContent.includes(text));
  window.shown = async (selector, text) => {
    const deadline = performance.now() + 30_000;
    do {
      if (performance.now() > deadline) throw new Error(`no ${selector} with "${text}"`);
      await new Promise(requestAnimationFrame);
    } while (!window.elementWith(selector, text));
    await new Promise((resolve) => { setTimeout(resolve); });
    return performance.now();
  };
  window.firstScreen = Promise.all([window.shown('.node', 'flat/'), window.shown('.entry', '/')]).then((times) => Math.max(...times));
}

// Runs in the browser. Clicks an element or types into it, and returns the time until the result shows.
async function act([[selector, text, typed], result]) {
  await window.shown(selector, text);
  const target = window.elementWith(selector, text);
  const begun = performance.now();
  if (typed === undefined) target.click();
  else Object.assign(target, { value: typed }).dispatchEvent(new Event('input'));
  return await window.shown(...result) - begun;
}

// Each step is a name, what to click or type into, and what must then appear. Steps without a name only lead to the next.
function steps(round) {
  const node = (depth, name) => [`.node[aria-level="${depth}"]`, name];
  const button = (name) => ['.detail button', name];
  const submit = (name) => ['dialog [type=submit]:not([aria-disabled=true])', name];
  const screen = (name) => ['.top a', name];
  const [top, middle] = [`d0${round}/`, `d0${round + 1}/`];
  return [
    ['open the flat folder', node(2, 'flat/'), node(3, 'key-000000')],
    ['show its next page', ['.node-more', ''], ['.node[aria-posinset="201"]', '']],
    ['count its keys', button('Count'), ['.detail [role=status]', 'keys at']],
    ['open a key', node(3, `key-00000${round}`), ['.listing', '']],
    ['open the editor', button('Edit'), ['dialog textarea', '']],
    [null, ['dialog textarea', '', `round ${round} at ${Date.now()}`], ['dialog', '']],
    ['save', submit('Save'), ['.listing', `round ${round} at`]],
    ['history with a comparison', button('History'), ['ins', 'round']],
    [null, button('Restore'), submit('Restore')],
    ['restore a version', submit('Restore'), ['del', 'round']],
    ['search, 500,000 matches', ['.search input', '', '/flat/k'], node(1, '/flat/key-000000')],
    ['search, 100 matches', ['.search input', '', '/deep/d42/d17/'], node(1, '/deep/d42/d17/key-99')],
    ['search within names, 100 matches', ['.search input', '', 'd17/d42/'], node(1, '/deep/d17/d42/key-99')],
    [null, ['.search input', '', ''], node(2, 'deep/')],
    ['open a folder of 50 folders', node(2, 'deep/'), node(3, top)],
    ['open a folder of 100 folders', node(3, top), node(4, middle)],
    ['open a folder of 100 keys', node(4, middle), node(5, 'key-99')],
    [null, button('Copy'), ['dialog input', '']],
    [null, ['dialog input', '', `/copy-${round}/`], submit('Preview')],
    ['preview a copy of 100 keys', submit('Preview'), submit('Copy 100')],
    ['copy them', submit('Copy 100'), ['dialog button', 'Close']],
    [null, ['dialog button', 'Close'], ['h1', `copy-${round}/`]],
    ['preview their deletion', button('Delete'), submit('Delete 100')],
    ['delete them', submit('Delete 100'), ['dialog button', 'Close']],
    [null, ['dialog button', 'Close'], ['body:not(:has(dialog))', '']],
    ['cluster', screen('Cluster'), ['.card', 'Members']],
    ['hot spots', screen('Hot spots'), ['.card', '']],
    ['leases', screen('Leases'), ['.card', 'lease']],
    ['users and roles', screen('Users'), ['.card', 'Roles']],
  ];
}

async function main([server, etcdctl, folder, portList]) {
  const [etcd] = await startCluster(server, folder, portList.split(',').map(Number).slice(0, 2), { patience: START_PATIENCE });
  await load(etcd);
  const [ui, browser] = await Promise.all([startUi(etcdctl, [etcd], ['--write']), launch()]);
  const times = new Map();
  const record = (name, time) => name && times.set(name, [...times.get(name) ?? [], time]);
  for (let round = 0; round < ROUNDS; round += 1) {
    const tab = await Tab.open(browser);
    await tab.page.addInitScript(instrument);
    await tab.page.goto(ui.link);
    record('first screen', await tab.page.evaluate(() => window.firstScreen));
    for (const [name, ...step] of steps(round)) record(name, await tab.page.evaluate(act, step));
    await tab.close();
  }
  await Promise.all([browser.close(), ui.kill(), etcd.kill()]);
  console.log(`${'milliseconds'.padEnd(32)} median slowest`);
  for (const [name, list] of times) {
    list.sort((a, b) => a - b);
    console.log(name.padEnd(32), list[ROUNDS >> 1].toFixed(0).padStart(6), list.at(-1).toFixed(0).padStart(7));
  }
}

main(process.argv.slice(2)).then(() => process.exit(0), (error) => {
  console.error(error);
  process.exit(2);
});
