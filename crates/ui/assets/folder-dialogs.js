// The dialogs that copy, rename, delete, export and import a folder. Each shows a preview, then the
// progress and the outcome.

import { Dialog } from './dialog.js';
import { fill, h } from './dom.js';
import { outcomeView, previewView, progressView } from './folder-reports.js';
import { number, plural } from './format.js';
import { shortText } from './heading.js';
import { fileName, fromText, link, toText } from './keyname.js';
import { latest } from './tasks.js';
import { field, mono } from './widgets.js';

const IMPORT_MAX = 256 << 20;
const NEWLINE = 10;
const PARTLY_DONE = 'Some keys may have been written: a new preview shows what is left.';

// A dialog that previews an operation and applies it.
class FolderDialog {
  #area = h('div.stack');
  #app;
  #dialog;
  #options;
  #newPreview;

  // `request` returns the route, body and headers of the preview. `inputs` are the controls that it
  // reads, among `content`. `apply` replaces the writing of a plan, and `ondone` is called when the
  // dialog closes after a complete operation.
  constructor(app, options) {
    this.#app = app;
    this.#options = { inputs: [], style: 'primary', ...options };
    this.#dialog = new Dialog(options.title, options.content, this.#area);
    this.#newPreview = latest(this.#dialog.signal);
    for (const input of this.#options.inputs) input.addEventListener('input', () => this.#reset());
    this.#reset();
    if (this.#options.inputs.length === 0) this.#dialog.run(() => this.#preview());
  }

  #reset() {
    this.#newPreview();
    fill(this.#area);
    this.#dialog.offer('Preview', () => this.#preview());
  }

  // Shows the progress of a stream, and returns its last message.
  async #follow(route, body, options, phase) {
    const progress = progressView(phase);
    fill(this.#area, progress.element);
    try {
      for await (const message of this.#app.api.stream(route, body, options)) {
        if (message.type !== 'progress') return message;
        progress.show(message);
      }
    } finally {
      progress.element.remove();
    }
    throw new Error('The response of etcdctl ui was truncated.');
  }

  async #preview() {
    const { request, verb, style, apply } = this.#options;
    this.#dialog.withdraw();
    const [route, body, headers] = request();
    const signal = this.#newPreview();
    const preview = await this.#follow(route, body, { headers, signal }, 'preview');
    const offer = (onConflict) => {
      const count = preview.keys - (onConflict === 'skip' ? preview.counts.conflict : 0);
      const action = apply
        ? () => apply(preview, this.#dialog, this.#area)
        : () => this.#apply(preview, onConflict);
      this.#dialog.ask(
        `${verb} ${plural(count, 'key')}`,
        onConflict && count > 0 ? action : null,
        onConflict === 'overwrite' ? 'destroy' : style,
      );
    };
    fill(this.#area, previewView(this.#app, preview, offer, signal));
    offer(preview.counts.conflict > 0 ? null : 'stop');
  }

  async #apply({ plan }, onConflict) {
    const { inputs, ondone } = this.#options;
    const dialog = this.#dialog;
    for (const input of inputs) input.disabled = true;
    dialog.stopWith(() => this.#app.api.call('cancel', { plan }).catch(() => dialog.close()));
    let outcome;
    try {
      outcome = await this.#follow(
        'apply',
        { plan, on_conflict: onConflict },
        { signal: dialog.signal },
        'check',
      );
    } catch (error) {
      // A browser closes a dialog on a repeated Escape, whatever the page says.
      if (dialog.signal.aborted) this.#app.announce(`The operation was stopped. ${PARTLY_DONE}`);
      if (error.code === 'broken') error.message += ` ${PARTLY_DONE}`;
      throw error;
    } finally {
      dialog.stopWith(null);
      dialog.offer('Preview again', () => this.#preview());
      for (const input of inputs) input.disabled = outcome?.state === 'done';
    }
    fill(this.#area, outcomeView(outcome));
    if (outcome.state !== 'done') return;
    dialog.finish();
    // If the address has changed, the user has gone elsewhere already.
    const address = location.hash;
    dialog.signal.addEventListener('abort', () => location.hash === address && ondone?.());
  }
}

const folderName = (prefix) =>
  h('p', null, prefix === '' ? 'All keys of the cluster' : mono(shortText(prefix)));
const folderInput = (attributes) =>
  h('input', { type: 'text', spellcheck: 'false', autocomplete: 'off', ...attributes });
// Without its slash, the folder `/b` would turn `/a/x` into `/bx`.
const readFolder = (input) => fromText(input.value).replace(/(?<!\/)$/, '/');

// `operation` is `copy` or `rename`.
export function transferFolder(app, operation, prefix) {
  const verb = operation === 'copy' ? 'Copy' : 'Rename';
  const target = folderInput({ required: true, value: toText(prefix) });
  new FolderDialog(app, {
    verb,
    title: `${verb} folder`,
    content: [folderName(prefix), field('To folder', target)],
    inputs: [target],
    request: () => [
      'preview',
      { operation, source: btoa(prefix), target: btoa(readFolder(target)) },
    ],
    ondone: () => {
      location.hash = link('folder', readFolder(target));
    },
  });
  target.select();
}

export function deleteFolder(app, prefix) {
  new FolderDialog(app, {
    verb: 'Delete',
    style: 'destroy',
    title: 'Delete folder',
    content: folderName(prefix),
    request: () => ['preview', { operation: 'delete', source: btoa(prefix) }],
  });
}

export function importFolder(app, prefix) {
  const file = h('input', { type: 'file', required: true });
  const target = folderInput({
    placeholder: 'Where the keys were exported from',
    value: toText(prefix),
  });
  function request() {
    const [chosen] = file.files;
    if (chosen.size > IMPORT_MAX)
      throw new Error(
        `The file has ${number(chosen.size)} bytes, but the limit is ${number(IMPORT_MAX)}. Export and import smaller folders.`,
      );
    return [
      'preview-import',
      chosen,
      target.value === '' ? {} : { 'X-Target': btoa(readFolder(target)) },
    ];
  }
  new FolderDialog(app, {
    verb: 'Import',
    title: 'Import keys',
    content: [
      field('Exported file', file),
      field(
        'Into folder',
        target,
        'This replaces the folder that was exported. Leave it empty to keep the keys’ names.',
      ),
    ],
    inputs: [file, target],
    request,
  });
}

export function exportFolder(app, prefix) {
  async function apply({ revision, keys }, dialog, area) {
    const name = `${fileName(prefix, 'etcd')}-${revision}.json`;
    const progress = progressView('export');
    fill(area, progress.element);
    // The file has one key a line.
    let lines = 0;
    function onchunk(chunk) {
      for (let at = chunk.indexOf(NEWLINE); at >= 0; at = chunk.indexOf(NEWLINE, at + 1))
        lines += 1;
      progress.show({ phase: 'export', done: Math.min(lines, keys), total: keys });
    }
    await app.api
      .save('export', { prefix: btoa(prefix), revision }, name, { signal: dialog.signal, onchunk })
      .finally(() => fill(area));
    dialog.close();
    app.announce(`Exported ${plural(keys, 'key')} to ${name}.`);
  }
  new FolderDialog(app, {
    verb: 'Export',
    title: 'Export folder',
    content: folderName(prefix),
    request: () => ['preview', { operation: 'export', source: btoa(prefix) }],
    apply,
  });
}
