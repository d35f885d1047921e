// The dialogs that change one key. Each write names the revision that the user saw, so it never replaces an unseen change.

import { compareValues } from './comparison.js';
import { Dialog } from './dialog.js';
import { fill, h } from './dom.js';
import { bytes } from './format.js';
import { shortText } from './heading.js';
import { fromBytes, fromText, fromUtf8, link, toText } from './keyname.js';
import { field, loading, mono, note } from './widgets.js';

// In base64, a larger file would exceed the limit of a request.
const FILE_MAX = 11 << 20;
const NOTHING = { content: '', source: '', mod_revision: 0 };

async function currentValue(app, key) {
  try {
    return await app.api.call('value', { key: btoa(key) });
  } catch (error) {
    if (error.code === 'not_found') return NOTHING;
    throw error;
  }
}

// Offers a write at the revision of `seen`. If the key has changed, shows `preview` of its new value and offers the write again.
function offerWrite(app, dialog, { key, seen, label, style, area, preview, write, done }) {
  const attempt = (revision) => async () => {
    let result;
    try {
      result = await write(revision);
    } catch (error) {
      if (error.code !== 'conflict') throw error;
      const now = await currentValue(app, key);
      const what = now === NOTHING ? 'deleted this key' : `wrote this key at revision ${now.mod_revision}`;
      const warning = note('warn', h('strong', null, 'Nothing was changed. '), `Another client ${what} in the meantime.`);
      warning.role = 'alert';
      fill(area, warning, preview(now)).scrollIntoView({ block: 'nearest' });
      dialog.offer(`${label} anyway`, attempt(now.mod_revision), 'destroy');
      return;
    }
    dialog.close();
    done(result.revision);
  };
  dialog.offer(label, attempt(seen.mod_revision), style);
}

// The inputs for a value: a text, or a file instead. `source` is null for a value that cannot be edited as text.
function valueInputs(source, kind) {
  // A text area turns every line ending into a line feed. Endings that are all CRLF are put back; mixed ones would be lost.
  const isCrlf = source?.includes('\r\n') && !/\r(?!\n)|(?<!\r)\n/.test(source);
  const isEditable = source !== null && (isCrlf || !source.includes('\r'));
  const area = h('textarea', { spellcheck: 'false' });
  area.value = source ?? '';
  const file = h('input', { type: 'file', required: !isEditable, onchange: () => { area.disabled = file.files.length > 0; } });
  const warning = h('p.hint', { role: 'status' });
  area.addEventListener('input', () => fill(warning, kind === 'json' && !isJson(area.value) && 'This is no longer valid JSON. You can still save it.'));
  const text = () => (isCrlf ? area.value.replaceAll('\n', '\r\n') : area.value);
  async function read() {
    const [chosen] = file.files;
    if (!chosen) return fromUtf8(text());
    if (chosen.size > FILE_MAX) throw new Error(`The file has ${bytes(chosen.size)}, but a value can have at most ${bytes(FILE_MAX)} here.`);
    return fromBytes(new Uint8Array(await chosen.arrayBuffer()));
  }
  const elements = isEditable
    ? [field('Value', area), warning, field('Or take the value from a file', file)]
    : [note('plain', 'This value is binary, large or has mixed line endings. Download it, change the file, and choose it here.'), field('File', file)];
  return { elements, read, draft: () => (file.files.length > 0 ? null : text()) };
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

export function editKey(app, key, seen, onwrite) {
  const inputs = valueInputs(seen.source ?? null, seen.kind);
  const area = h('div.stack');
  const dialog = new Dialog('Edit key', h('p', null, mono(shortText(key))), inputs.elements, area);
  offerWrite(app, dialog, {
    key, seen, area,
    label: 'Save',
    preview(now) {
      const draft = inputs.draft();
      if (draft === null || typeof now.source !== 'string') return null;
      return [h('h3', null, 'Saving would change its value like this'), compareValues({ ...now, content: now.source }, { content: draft, source: draft, kind: seen.kind })];
    },
    write: async (revision) => app.api.call('put', { key: btoa(key), value: btoa(await inputs.read()), mod_revision: revision }),
    done(revision) {
      app.announce(`Saved as revision ${revision}.`);
      onwrite();
    },
  });
}

export function createKey(app, prefix) {
  const name = h('input', { type: 'text', required: true, spellcheck: 'false', autocomplete: 'off', value: toText(prefix) });
  const inputs = valueInputs('', 'text');
  const dialog = new Dialog('New key', field('Key', name, 'Write \\xff for any byte, and \\\\ for a backslash.'), inputs.elements);
  name.setSelectionRange(name.value.length, name.value.length);
  dialog.offer('Create', async () => {
    const key = fromText(name.value);
    try {
      await app.api.call('put', { key: btoa(key), value: btoa(await inputs.read()), mod_revision: 0 });
    } catch (error) {
      throw error.code === 'conflict' ? new Error('This key exists already. Choose another name, or edit that key.') : error;
    }
    dialog.close();
    app.announce('The key was created.');
    location.hash = link('key', key);
  });
}

export function deleteKey(app, key, seen, onwrite) {
  const area = h('div.stack');
  const dialog = new Dialog('Delete key', h('p', null, mono(shortText(key))), h('p.muted', null, 'Its history can restore it until the cluster is compacted.'), area);
  offerWrite(app, dialog, {
    key, seen, area,
    label: 'Delete',
    style: 'destroy',
    preview: (now) => now !== NOTHING && compareValues(seen, now),
    write: (revision) => revision === 0 || app.api.call('delete', { key: btoa(key), mod_revision: revision }),
    done() {
      app.announce('The key was deleted.');
      onwrite();
    },
  });
}

// `seen` is the key's present value, or null.
export function restoreKey(app, key, version, seen, onwrite) {
  const area = h('div.stack', null, loading());
  const about = h('p.muted', null, `The value of revision ${version.mod_revision} is written as a new version. The history stays.`);
  const dialog = new Dialog(`Restore version ${version.version}`, h('p', null, mono(shortText(key))), about, area);
  dialog.run(async () => {
    const request = { key: btoa(key), revision: version.mod_revision };
    const old = await app.api.call('value', request, dialog.signal).finally(() => fill(area));
    const preview = (now) => compareValues(now, old);
    fill(area, preview(seen ?? NOTHING));
    offerWrite(app, dialog, {
      key, area, preview,
      seen: seen ?? NOTHING,
      label: 'Restore',
      write: (revision) => app.api.call('restore', { ...request, mod_revision: revision }),
      done(revision) {
        app.announce(`Restored as revision ${revision}.`);
        onwrite();
      },
    });
  });
}
