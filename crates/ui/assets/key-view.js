// One key: its facts, its value and its history. It follows the key's changes.

import { fill, h, refill } from './dom.js';
import { bytes, number } from './format.js';
import { heading } from './heading.js';
import { codeView } from './highlight.js';
import { historyView } from './history.js';
import { deleteKey, editKey } from './key-dialogs.js';
import { fileName } from './keyname.js';
import { latest, serial } from './tasks.js';
import { badge, button, empty, facts, failure, loading, mono, note, tabs } from './widgets.js';

const KINDS = { json: 'JSON', yaml: 'YAML', text: 'Text', kubernetes: 'Kubernetes protobuf', binary: 'Binary' };

export function keyView(app, key, signal) {
  // The key's value, null if the key does not exist, and undefined until the first answer.
  let value;
  let isUnanswered = false;
  let tab = 'Value';
  let history = null;
  const [actions, problem, summary] = [h('div.row'), h('div.problem'), h('div')];
  const leaveTab = latest(signal);
  const { list, panel, select } = tabs('Views of the key', ['Value', 'History'], (name) => {
    tab = name;
    history = null;
    leaveTab();
    drawPanel();
  });

  const load = serial(async () => {
    let next = null;
    isUnanswered = false;
    try {
      next = await app.api.call('value', { key: btoa(key) }, signal);
    } catch (error) {
      if (signal.aborted) return;
      if (error.code !== 'not_found') {
        isUnanswered = error.code === 'unavailable';
        refill(problem, failure(error, load));
        if (value === undefined) fill(panel);
        return;
      }
    }
    fill(problem);
    if (value !== undefined && value?.mod_revision === next?.mod_revision) return;
    value = next;
    refill(actions, value && [
      button('Download', download),
      app.canWrite && [button('Edit', () => editKey(app, key, value, load)), button('Delete', () => deleteKey(app, key, value, load), 'danger')],
    ]);
    refill(summary, value ? describe(value) : note('warn', 'This key does not exist. If it was deleted, its history may still have its values.'));
    drawPanel();
  });

  async function download() {
    try {
      await app.api.save('download', { key: btoa(key), revision: value.mod_revision }, fileName(key, 'value'));
    } catch (error) {
      refill(problem, failure(error));
    }
  }

  function drawPanel() {
    if (value === undefined) fill(panel, loading());
    else if (tab === 'Value') keepingPlace(panel, valueView(value));
    else if (history) history.reload();
    else {
      history = historyView(app, key, { current: () => value, onwrite: load }, leaveTab());
      fill(panel, history.element);
    }
  }

  app.live.on('changes', (changes) => changes.some((change) => change.key === key) && load(), signal);
  app.live.on('reset', load, signal);
  app.live.on('state', ({ error }) => !error && isUnanswered && load(), signal);
  select(tab);
  load();
  return [heading(key, actions), problem, summary, list, panel];
}

function describe(value) {
  return facts(
    ['Format', badge(KINDS[value.kind], 'accent')],
    value.kubernetes && ['Object', mono(`${value.kubernetes.api_version} ${value.kubernetes.kind}`)],
    ['Size', bytes(value.size)],
    ['Version', number(value.version)],
    ['Modified', `revision ${value.mod_revision}`],
    ['Created', `revision ${value.create_revision}`],
    value.lease && ['Lease', h('a', { href: '#/leases' }, mono(value.lease))],
  );
}

function valueView(value) {
  if (!value) return empty('No value');
  if (value.size === 0) return empty('The value is empty');
  return [value.cut && note('plain', `Only the beginning of ${bytes(value.size)} is shown. Download has the whole value.`), codeView(value.content, value.kind)];
}

// Replaces a value that has changed while it is being read, with the same scroll position and focus.
function keepingPlace(panel, content) {
  const old = panel.querySelector('.listing');
  const [top, hadFocus] = [old?.scrollTop, old === document.activeElement];
  const listing = fill(panel, content).querySelector('.listing');
  if (top) listing?.scrollTo(0, top);
  if (hadFocus) listing?.focus({ preventScroll: true });
}
