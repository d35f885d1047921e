// The dialogs that change one key. Each write names the revision that the user saw, so it never
// replaces an unseen change.

import { NOTHING, changeView, stored } from './change.js';
import { Dialog } from './dialog.js';
import { fill, h } from './dom.js';
import { download, downloadedRevision, rememberFile } from './downloads.js';
import { valueEditor } from './editor.js';
import { shortText } from './heading.js';
import { fromText, link, toText } from './keyname.js';
import { Reader } from './reader.js';
import { latest } from './tasks.js';
import { button, failure, field, mono, note } from './widgets.js';

// The longest lease that etcd grants.
const TTL_MAX = 9_000_000_000;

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
    await app.api.call('lease', { id: former.lease, limit: 0 });
  } catch (error) {
    if (error.code !== 'not_found') throw error;
    return withoutLease(`Its lease ${former.lease} has ended.`);
  }
  const remark = note('plain', `The key is attached to its lease ${former.lease} again.`);
  return { remark, lease: former.lease };
}

const withoutLease = (reason) => ({
  remark: note('warn', `${reason} The key is written without one, and never expires.`),
  becomesPermanent: true,
});

// Writes one key for a dialog. If the key has changed, it shows what the write would replace, and
// asks whether to write over that.
//
// `former` is the version whose lease the key should have. `sides` returns the two values to compare
// if the key is `now`, and `title` says what their comparison shows.
function writer(app, dialog, { reader, former, label, title, sides, write, done }) {
  const area = h('div.stack');
  dialog.append(area);
  const newChange = latest(dialog.signal);
  let isUncertain = false;

  // Returns whether this is still what the dialog shows.
  async function show(now, ...remarks) {
    const signal = newChange();
    const change = changeView(reader, await sides(now), signal);
    if (signal.aborted) return false;
    fill(area, remarks, h('h3', null, title), change.element);
    await change.ready;
    return !signal.aborted;
  }

  function clear() {
    newChange();
    dialog.withdraw();
    fill(area);
  }

  // Returns the action that writes over the version `seen`.
  const attempt = (seen, lease) => async () => {
    let result;
    try {
      result = await write({ mod_revision: seen.mod_revision, lease });
    } catch (error) {
      isUncertain ||= ['unavailable', 'gone', 'broken'].includes(error.code);
      if (error.code === 'conflict' || (lease && error.code === 'not_found')) await askAgain(seen);
      else if (lease && error.code === 'denied')
        await askAgain(seen, withoutLease(`You may not write all keys of its lease ${lease}.`));
      else throw error;
      return;
    }
    dialog.close();
    done(result.revision);
  };

  async function askAgain(seen, leasePlan) {
    const now = await currentValue(reader);
    const { lease, remark, becomesPermanent } =
      (now === NOTHING && leasePlan) || (await planLease(app, former, now));
    const what = now === NOTHING ? 'deleted' : `written at revision ${now.mod_revision}`;
    const warning = note(
      'warn',
      h('strong', null, 'This attempt has changed nothing. '),
      now.mod_revision !== seen.mod_revision && `The key was ${what} in the meantime.`,
      isUncertain && ' That may have been your earlier attempt, which got no answer.',
    );
    warning.role = 'alert';
    dialog.withdraw();
    if (!(await show(now, warning, remark))) return;
    area.scrollIntoView({ block: 'nearest' });
    dialog.ask(`${label} ${becomesPermanent ? 'without a lease' : 'anyway'}`, attempt(now, lease));
  }
  return { area, attempt, show, clear };
}

export function editKey(app, reader, seen, onwrite) {
  const { key } = reader;
  const dialog = new Dialog('Edit key', h('p', null, mono(shortText(key))));
  const editor = valueEditor(reader, seen, dialog.signal);
  const saveFile = () => dialog.run(() => download(app.api, key, seen.mod_revision));
  dialog.append(...editor.elements);
  if (!editor.isEditable) editor.elements[0].append(button('Download', saveFile));
  dialog.protect(editor.hasEdit);
  editor.focus();
  const { area, attempt, show, clear } = writer(app, dialog, {
    reader,
    former: seen,
    label: 'Save',
    title: 'Saving would change its value like this',
    sides: async (now) => [stored(now), ['render', { value: await editor.read() }]],
    write: async (condition) =>
      app.api.call('put', { key: btoa(key), value: await editor.read(), ...condition }),
    done(revision) {
      if (editor.hasFile()) rememberFile(key, revision);
      app.announce(`Saved as revision ${revision}.`);
      onwrite();
    },
  });
  const base = () => (editor.hasFile() && downloadedRevision(key)) || seen.mod_revision;
  dialog.offer('Save', () => attempt({ mod_revision: base() })());
  // A question about a conflict shows the draft as it was, so it ends with the next edit. A file
  // may be older than it seems, so its effect is always shown.
  for (const element of editor.elements)
    element.addEventListener('input', () => {
      clear();
      if (editor.hasFile()) show(seen).catch((error) => fill(area, failure(error)));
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
  const ttl = h('input', { type: 'number', min: 1, max: TTL_MAX });
  const expiry = field(
    'Lease TTL, in seconds',
    ttl,
    'Optional. The key gets a new lease, and is deleted when that expires.',
  );
  const dialog = new Dialog(
    'New key',
    field('Key', name, 'Write \\xff for any byte, and \\\\ for a backslash.'),
  );
  // What the user types is shown, until the switch hides all values.
  const reader = new Reader(app, '', dialog.signal);
  reader.reveal();
  const editor = valueEditor(reader, { source: '', kind: 'text' }, dialog.signal);
  dialog.append(...editor.elements, expiry);
  dialog.protect(() => editor.hasEdit() || name.value !== name.defaultValue);
  name.setSelectionRange(name.value.length, name.value.length);
  dialog.offer('Create', async () => {
    const key = fromText(name.value);
    try {
      await app.api.call('put', {
        key: btoa(key),
        value: await editor.read(),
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
  const dialog = new Dialog(
    'Delete key',
    h('p', null, mono(shortText(key))),
    h('p.muted', null, 'Its history can restore it until the cluster is compacted.'),
  );
  const { attempt } = writer(app, dialog, {
    reader,
    label: 'Delete',
    title: 'Its value has changed like this',
    sides: (now) => [stored(seen), stored(now)],
    write: ({ mod_revision: revision }) =>
      revision === 0 || app.api.call('delete', { key: btoa(key), mod_revision: revision }),
    done() {
      app.announce('The key was deleted.');
      onwrite();
    },
  });
  dialog.offer('Delete', attempt(seen), 'destroy');
}

// `seen` is the key's present value, or null.
export function restoreKey(app, reader, version, seen, onwrite) {
  const { key } = reader;
  const about = h(
    'p.muted',
    null,
    `The value of revision ${version.mod_revision} is written as a new version. The history stays.`,
  );
  const dialog = new Dialog(
    `Restore version ${version.version}`,
    h('p', null, mono(shortText(key))),
    about,
  );
  const request = { key: btoa(key), revision: version.mod_revision };
  const { attempt, show } = writer(app, dialog, {
    reader,
    former: version,
    label: 'Restore',
    title: 'Restoring would change its value like this',
    sides: (now) => [stored(now), stored(version)],
    write: (condition) => app.api.call('restore', { ...request, ...condition }),
    done(revision) {
      app.announce(`Restored as revision ${revision}.`);
      onwrite();
    },
  });
  dialog.run(async () => {
    const now = seen ?? NOTHING;
    const { lease, remark, becomesPermanent } = await planLease(app, version, now);
    await show(now, remark);
    dialog.ask(
      becomesPermanent ? 'Restore without a lease' : 'Restore',
      attempt(now, lease),
      becomesPermanent ? 'destroy' : 'primary',
    );
  });
}
