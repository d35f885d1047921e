// One key: its metadata, its value and its history. It follows the key's changes.

import { fill, h, refill } from './dom.js';
import { download } from './downloads.js';
import { bytes, number } from './format.js';
import { heading } from './heading.js';
import { codeView } from './highlight.js';
import { historyView } from './history.js';
import { deleteKey, editKey } from './key-dialogs.js';
import { toText } from './keyname.js';
import { leaseButton } from './leases.js';
import { Reader } from './reader.js';
import { latest, serial } from './tasks.js';
import {
  badge,
  button,
  copyButton,
  empty,
  facts,
  failure,
  loading,
  mono,
  note,
  secretNote,
  tabs,
} from './widgets.js';

const KINDS = {
  json: 'JSON',
  yaml: 'YAML',
  text: 'Text',
  kubernetes: 'Kubernetes protobuf',
  binary: 'Binary',
};

export function keyView(app, key, signal) {
  // The key's value, null if the key does not exist, and undefined until the first response.
  let value;
  let isUnavailable = false;
  let tab = 'Value';
  let history = null;
  const reader = new Reader(app, key, signal);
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
    isUnavailable = false;
    try {
      next = await reader.read(undefined, signal);
    } catch (error) {
      if (signal.aborted) return;
      if (error.code !== 'not_found') {
        isUnavailable = error.code === 'unavailable';
        refill(problem, failure(error, load));
        if (value === undefined) fill(panel);
        return;
      }
    }
    fill(problem);
    if (
      value !== undefined &&
      value?.mod_revision === next?.mod_revision &&
      value?.hidden === next?.hidden
    ) {
      // The key may have been written and deleted again in between.
      history?.reload();
      return;
    }
    value = next;
    drawActions();
    refill(
      summary,
      value
        ? describe(app, value)
        : note(
            'warn',
            'This key does not exist. If it was deleted, its history may still have its values.',
          ),
    );
    drawPanel();
  });

  function drawActions() {
    refill(
      actions,
      reader.isRevealed && button('Hide', () => reader.reveal(false)),
      copyButton(app, 'Copy key', () => toText(key)),
      value && [
        typeof value.source === 'string' && copyButton(app, 'Copy value', () => value.source),
        button('Download', save),
        app.canWrite && [
          button(value.hidden ? 'Reveal and edit' : 'Edit', edit),
          button('Delete', () => deleteKey(app, reader, value, load), 'danger'),
        ],
      ],
    );
  }

  // Shows or hides all versions of the key. Hiding is complete before the first request.
  async function redraw() {
    value = reader.mask(value);
    drawActions();
    if (history) history.redraw();
    else drawPanel();
    await load();
    if (document.activeElement === document.body) actions.querySelector('button').focus();
  }

  async function edit() {
    if (value.hidden) {
      reader.reveal();
      await load();
    }
    if (value && !value.hidden && !signal.aborted) editKey(app, reader, value, load);
  }

  const save = () =>
    download(app.api, key, value.mod_revision).catch((error) => refill(problem, failure(error)));

  function drawPanel() {
    if (value === undefined) fill(panel, loading());
    else if (tab === 'Value')
      replaceKeepingScroll(
        panel,
        valueView(value, () => reader.reveal()),
      );
    else if (history) history.reload();
    else {
      history = historyView(app, reader, { current: () => value, onwrite: load }, leaveTab());
      fill(panel, history.element);
    }
  }

  app.live.on(
    'changes',
    (changes) => changes.some((change) => change.key === key) && load(),
    signal,
  );
  app.live.on('reset', load, signal);
  reader.addEventListener('change', redraw);
  app.live.on('state', ({ error }) => !error && isUnavailable && load(), signal);
  select(tab);
  load();
  return [heading(key, actions), problem, summary, list, panel];
}

function describe(app, value) {
  return facts(
    ['Format', badge(KINDS[value.kind], 'accent')],
    value.kubernetes && [
      'Object',
      mono(`${value.kubernetes.api_version} ${value.kubernetes.kind}`),
    ],
    ['Size', bytes(value.size)],
    ['Version', number(value.version)],
    ['Modified', `revision ${value.mod_revision}`],
    ['Created', `revision ${value.create_revision}`],
    value.lease && ['Lease', leaseButton(app, value.lease)],
  );
}

function valueView(value, reveal) {
  if (!value) return empty('No value');
  if (value.size === 0) return empty('The value is empty');
  if (value.hidden) return secretNote(value, reveal);
  return [
    value.cut &&
      note(
        'plain',
        `Only the beginning of ${bytes(value.size)} is shown. Download has the whole value.`,
      ),
    codeView(value.content, value.kind),
  ];
}

// Replaces a value that has changed while it is being read, with the same scroll position and
// focus.
function replaceKeepingScroll(panel, content) {
  const old = panel.querySelector('.listing');
  const [top, hadFocus] = [old?.scrollTop, old === document.activeElement];
  const listing = fill(panel, content).querySelector('.listing');
  if (top) listing?.scrollTo(0, top);
  if (hadFocus) listing?.focus({ preventScroll: true });
}
