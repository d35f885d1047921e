// The dialogs that change one key. Each write names the revision that the user saw, so it never
// replaces an unseen change.

import { compareValues } from './comparison.js';
import { Dialog } from './dialog.js';
import { fill, h } from './dom.js';
import { number } from './format.js';
import { shortText } from './heading.js';
import { fromBytes, fromText, fromUtf8, link, toText } from './keyname.js';
import { field, loading, mono, note } from './widgets.js';

// In base64, a larger file would exceed the limit of a request.
const FILE_MAX = 11 << 20;
// The longest lease that etcd grants.
const TTL_MAX = 9_000_000_000;
const NOTHING = { content: '', source: '', mod_revision: 0 };

async function currentValue(reader) {
  try {
    return await reader.read();
  } catch (error) {
    if (error.code === 'not_found') return NOTHING;
    throw error;
  }
}

// What a write does about the lease of `former`, an earlier version, if the key is `now`. Returns
// the `lease` to attach, a `remark`, and whether the key `becomesPermanent`.
async function planLease(app, former, now) {
  if (!former?.lease || former.lease === now.lease) return {};
  if (now !== NOTHING) {
    const kept = now.lease ? `keeps its present lease ${now.lease}` : 'stays without one';
    return { remark: note('plain', `The key had the lease ${former.lease}, but ${kept}.`) };
  }
  try {
    await app.api.call('lease', { id: former.lease });
  } catch (error) {
    if (error.code !== 'not_found') throw error;
    const text = `Its lease ${former.lease} has ended. The key is written without one, and never expires.`;
    return { remark: note('warn', text), becomesPermanent: true };
  }
  const remark = note('plain', `The key is attached to its lease ${former.lease} again.`);
  return { remark, lease: former.lease };
}

// Returns a function that makes the action which writes over the version `seen`. If the key has
// changed, that action shows `preview` of its new value, and asks whether to write over that.
// `former` is the version whose lease the key should have.
function writer(app, dialog, { reader, former, label, area, preview, write, done }) {
  let isUncertain = false;
  const attempt = (seen, lease) => async () => {
    let result;
    try {
      result = await write({ mod_revision: seen.mod_revision, lease });
    } catch (error) {
      isUncertain ||= ['unavailable', 'gone', 'broken'].includes(error.code);
      if (error.code === 'conflict' || (lease && error.code === 'not_found')) await askAgain(seen);
      else throw error;
      return;
    }
    dialog.close();
    done(result.revision);
  };
  async function askAgain(seen) {
    const now = await currentValue(reader);
    const { lease, remark, becomesPermanent } = await planLease(app, former, now);
    const what = now === NOTHING ? 'deleted' : `written at revision ${now.mod_revision}`;
    const warning = note(
      'warn',
      h('strong', null, 'This attempt has changed nothing. '),
      now !== seen && `The key was ${what} in the meantime.`,
      isUncertain && ' That may have been your earlier attempt, which got no answer.',
    );
    warning.role = 'alert';
    fill(area, warning, remark, preview(now)).scrollIntoView({ block: 'nearest' });
    dialog.ask(`${label} ${becomesPermanent ? 'without a lease' : 'anyway'}`, attempt(now, lease));
  }
  return attempt;
}

// JSON without the white space outside its strings.
const oneLine = (json) => json.replace(/("(?:[^"\\]|\\.)*")|\s+/g, '$1');

// The inputs for a value: a text, or a file instead. `source` is null for a value that cannot be
// edited as text.
function valueInputs({ source, kind, content }) {
  // JSON on one line is edited indented, and saved on one line again.
  const isIndented =
    kind === 'json' && source !== null && content !== source && oneLine(content) === source;
  // A text area turns every line ending into a line feed. Endings that are all CRLF are put back;
  // mixed ones would be lost.
  const isCrlf = source?.includes('\r\n') && !/\r(?!\n)|(?<!\r)\n/.test(source);
  const isEditable = source !== null && (isCrlf || !source.includes('\r'));
  const area = h('textarea', { spellcheck: 'false' });
  area.value = isIndented ? content : (source ?? '');
  const original = area.value;
  const file = h('input', {
    type: 'file',
    required: !isEditable,
    onchange: () => {
      area.disabled = file.files.length > 0;
    },
  });
  const warning = h('p.hint', { role: 'status' });
  area.addEventListener('input', () =>
    fill(
      warning,
      kind === 'json' &&
        !isJson(area.value) &&
        'This is no longer valid JSON. You can still save it.',
    ),
  );
  function text() {
    if (isIndented && isJson(area.value)) return oneLine(area.value);
    return isCrlf ? area.value.replaceAll('\n', '\r\n') : area.value;
  }
  async function read() {
    const [chosen] = file.files;
    if (!chosen) return fromUtf8(text());
    if (chosen.size > FILE_MAX)
      throw new Error(
        `The file has ${number(chosen.size)} bytes, but a value can have at most ${number(FILE_MAX)} here.`,
      );
    return fromBytes(new Uint8Array(await chosen.arrayBuffer()));
  }
  const elements = isEditable
    ? [
        field(
          'Value',
          area,
          isIndented && 'Indented for editing. It is saved on one line, as it was.',
        ),
        warning,
        field('Or take the value from a file', file),
      ]
    : [
        note(
          'plain',
          'This value is binary, large or has mixed line endings. Download it, change the file, and choose it here.',
        ),
        field('File', file),
      ];
  return {
    elements,
    read,
    draft: () => (file.files.length > 0 ? null : text()),
    hasEdit: () => area.value !== original || file.files.length > 0,
  };
}

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

export function editKey(app, reader, seen, onwrite) {
  const { key } = reader;
  const inputs = valueInputs(seen);
  const area = h('div.stack');
  const dialog = new Dialog('Edit key', h('p', null, mono(shortText(key))), inputs.elements, area);
  dialog.protect(inputs.hasEdit);
  const save = writer(app, dialog, {
    reader,
    former: seen,
    area,
    label: 'Save',
    preview(now) {
      const draft = inputs.draft();
      if (draft === null || typeof now.source !== 'string') return null;
      return [
        h('h3', null, 'Saving would change its value like this'),
        compareValues(
          { ...now, content: now.source },
          { content: draft, source: draft, kind: seen.kind },
        ),
      ];
    },
    write: async (condition) =>
      app.api.call('put', { key: btoa(key), value: btoa(await inputs.read()), ...condition }),
    done(revision) {
      app.announce(`Saved as revision ${revision}.`);
      onwrite();
    },
  });
  dialog.offer('Save', save(seen));
  // A question about a conflict shows the draft as it was, so it ends with the next edit.
  for (const element of inputs.elements)
    element.addEventListener('input', () => {
      dialog.withdraw();
      fill(area);
    });
}

export function createKey(app, prefix) {
  const name = h('input', {
    type: 'text',
    required: true,
    spellcheck: 'false',
    autocomplete: 'off',
    value: toText(prefix),
  });
  const inputs = valueInputs({ source: '', kind: 'text' });
  const ttl = h('input', { type: 'number', min: 1, max: TTL_MAX });
  const expiry = field(
    'Lease TTL, in seconds',
    ttl,
    'Optional. The key gets a new lease, and is deleted when that expires.',
  );
  const dialog = new Dialog(
    'New key',
    field('Key', name, 'Write \\xff for any byte, and \\\\ for a backslash.'),
    inputs.elements,
    expiry,
  );
  dialog.protect(() => inputs.hasEdit() || name.value !== name.defaultValue);
  name.setSelectionRange(name.value.length, name.value.length);
  dialog.offer('Create', async () => {
    const key = fromText(name.value);
    try {
      await app.api.call('put', {
        key: btoa(key),
        value: btoa(await inputs.read()),
        mod_revision: 0,
        ttl: ttl.valueAsNumber || undefined,
      });
    } catch (error) {
      throw error.code === 'conflict'
        ? new Error('This key exists already. Choose another name, or edit that key.')
        : error;
    }
    dialog.close();
    app.announce('The key was created.');
    location.hash = link('key', key);
  });
}

export function deleteKey(app, reader, seen, onwrite) {
  const { key } = reader;
  const area = h('div.stack');
  const dialog = new Dialog(
    'Delete key',
    h('p', null, mono(shortText(key))),
    h('p.muted', null, 'Its history can restore it until the cluster is compacted.'),
    area,
  );
  const remove = writer(app, dialog, {
    reader,
    area,
    label: 'Delete',
    preview: (now) => now !== NOTHING && compareValues(seen, now),
    write: ({ mod_revision: revision }) =>
      revision === 0 || app.api.call('delete', { key: btoa(key), mod_revision: revision }),
    done() {
      app.announce('The key was deleted.');
      onwrite();
    },
  });
  dialog.offer('Delete', remove(seen), 'destroy');
}

// `seen` is the key's present value, or null.
export function restoreKey(app, reader, version, seen, onwrite) {
  const { key } = reader;
  const area = h('div.stack', null, loading());
  const about = h(
    'p.muted',
    null,
    `The value of revision ${version.mod_revision} is written as a new version. The history stays.`,
  );
  const dialog = new Dialog(
    `Restore version ${version.version}`,
    h('p', null, mono(shortText(key))),
    about,
    area,
  );
  dialog.run(async () => {
    const request = { key: btoa(key), revision: version.mod_revision };
    const old = await reader.read(version.mod_revision, dialog.signal).finally(() => fill(area));
    const preview = (now) => compareValues(now, old);
    const now = seen ?? NOTHING;
    const { lease, remark, becomesPermanent } = await planLease(app, version, now);
    fill(area, remark, preview(now));
    const restore = writer(app, dialog, {
      reader,
      former: version,
      area,
      preview,
      label: 'Restore',
      write: (condition) => app.api.call('restore', { ...request, ...condition }),
      done(revision) {
        app.announce(`Restored as revision ${revision}.`);
        onwrite();
      },
    });
    dialog.ask(
      becomesPermanent ? 'Restore without a lease' : 'Restore',
      restore(now, lease),
      becomesPermanent ? 'destroy' : 'primary',
    );
  });
}
