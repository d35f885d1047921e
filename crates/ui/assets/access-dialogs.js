// The dialogs that change users and roles. Each confirmation makes one change, so none is left half
// done.
//
// Each function takes `{ app, listing, onchange }`, where `listing` is a response of the route
// `auth`. A step is `{ content, label, style, request, outcome }`: its fields, its button, a
// function that returns the change, and the announcement.

import { Dialog } from './dialog.js';
import { fill, h } from './dom.js';
import { plural, visible } from './format.js';
import { fromText } from './keyname.js';
import { ACCESS, scope } from './permissions.js';
import { choice, field, note } from './widgets.js';

const SCOPES = {
  prefix: 'Keys with a prefix',
  key: 'One key',
  range: 'A range',
  from: 'From a key onwards',
  all: 'All keys',
};
// The maximum password length of bcrypt, and so of the cluster.
const PASSWORD_MAX = 72;

const textInput = () =>
  h('input', { type: 'text', required: true, spellcheck: 'false', autocomplete: 'off' });
const menu = (options) =>
  h(
    'select',
    null,
    Object.entries(options).map(([value, text]) => h('option', { value }, text)),
  );

// A menu in which nothing is chosen at first. `read` returns the chosen item.
function picker(label, items, describe) {
  const options = items.map((item, index) => h('option', { value: String(index) }, describe(item)));
  const select = h('select', { required: true }, h('option', { value: '' }, 'Choose…'), options);
  return { element: field(label, select), select, read: () => items[select.value] };
}

function passwordInputs(hint) {
  const [first, second] = [0, 1].map(() =>
    h('input', { type: 'password', required: true, autocomplete: 'new-password' }),
  );
  function read() {
    if (first.value !== second.value) throw new Error('The two passwords differ.');
    if (new TextEncoder().encode(first.value).length > PASSWORD_MAX)
      throw new Error(`A password can have at most ${PASSWORD_MAX} bytes.`);
    return first.value;
  }
  return { elements: [field('Password', first, hint), field('Repeat the password', second)], read };
}

// A space that was pasted with a name or a key cannot be seen in the lists.
function withoutSpaces(input, message) {
  if (input.isConnected && input.value !== input.value.trim()) throw new Error(message);
  return input.value;
}

const newName = (input) => withoutSpaces(input, 'The name begins or ends with a space. Remove it.');
const newKey = (input) =>
  btoa(
    fromText(
      withoutSpaces(input, 'The key begins or ends with a space. Remove it, or write it as \\x20.'),
    ),
  );

// Closing the dialog does not cancel a change, so its outcome is announced. `subject` picks what
// the dialog shows from a listing. If that has changed, nothing is done.
function offer({ app, onchange, listing, subject }, dialog, { label, style, request, outcome }) {
  const describe = (from) => JSON.stringify(subject(from));
  const shown = subject && describe(listing);
  dialog.offer(
    label,
    async () => {
      try {
        if (subject && describe(await app.api.call('auth')) !== shown)
          throw new Error('This has changed since the dialog was opened. Open it again.');
        await app.api.call('change-auth', request());
      } catch (error) {
        if (dialog.signal.aborted) app.announce(error.message);
        throw error;
      } finally {
        onchange();
      }
      dialog.close();
      app.announce(outcome);
    },
    style,
  );
}

// Opens a dialog with one of several steps, by their titles. Steps that are false are left out.
function offerChoice(context, title, allSteps, remark) {
  const steps = Object.fromEntries(Object.entries(allSteps).filter(([, step]) => step));
  const titles = Object.keys(steps);
  const area = h('div.stack');
  const actions =
    titles.length > 1 &&
    choice('Action', Object.fromEntries(titles.map((it) => [it, it])), titles[0], show, 'options');
  const dialog = new Dialog(title, remark, actions, area);
  function show(chosen) {
    fill(area, steps[chosen].content);
    offer(context, dialog, steps[chosen]);
  }
  if (titles.length > 0) show(titles[0]);
  else dialog.finish();
}

export function addUser(context) {
  const [name, password] = [textInput(), passwordInputs()];
  const area = h('div.stack', null, password.elements);
  let hasPassword = true;
  function onchoose(login) {
    hasPassword = login === 'password';
    fill(
      area,
      hasPassword
        ? password.elements
        : h(
            'p.hint',
            null,
            'The name must be the common name of the certificate. This user cannot get a password later.',
          ),
    );
  }
  const login = choice(
    'Authentication',
    { password: 'With a password', certificate: 'With a client certificate' },
    'password',
    onchoose,
    'options',
  );
  offer(context, new Dialog('Add a user', field('Name', name), login, area), {
    label: 'Add',
    request: () => ({
      action: 'add_user',
      user: newName(name),
      password: hasPassword ? password.read() : undefined,
    }),
    outcome: 'The user was added. It has no roles yet.',
  });
}

export function addRole(context) {
  const name = textInput();
  offer(context, new Dialog('Add a role', field('Name', name)), {
    label: 'Add',
    request: () => ({ action: 'add_role', role: newName(name) }),
    outcome: 'The role was added.',
  });
}

export function changeUser(context, name) {
  const subject = ({ users }) => users.find((it) => it.name === name);
  const user = subject(context.listing);
  // The cluster grants the root role even if it was never added.
  const others = [...new Set([...context.listing.roles.map((role) => role.name), 'root'])].filter(
    (role) => !user.roles.includes(role),
  );
  const steps = {
    'Grant a role': others.length > 0 && grantRole(name, others),
    'Revoke a role': !user.protected && user.roles.length > 0 && revokeRole(user),
    'Change the password': !user.protected && changePassword(name),
    'Delete the user': !user.protected && {
      content: note('warn', 'Its clients lose access immediately. No keys are deleted.'),
      label: 'Delete',
      style: 'destroy',
      request: () => ({ action: 'delete_user', user: name }),
      outcome: 'The user was deleted.',
    },
  };
  const remark =
    user.protected &&
    note(
      'plain',
      'The web UI never revokes access from root or from its own user, so it cannot lock you out. To change the password, revoke a role or delete this user, run etcdctl user.',
    );
  offerChoice({ ...context, subject }, `User ${visible(name)}`, steps, remark);
}

function grantRole(user, roles) {
  const [role, warning] = [picker('Role', roles, visible), h('div', { role: 'status' })];
  role.select.addEventListener('change', () =>
    fill(
      warning,
      role.read() === 'root' &&
        note('warn', 'This role has full access, including user and member management.'),
    ),
  );
  return {
    content: [role.element, warning],
    label: 'Grant',
    request: () => ({ action: 'grant_role', user, role: role.read() }),
    outcome: 'The role was granted.',
  };
}

function revokeRole({ name, roles }) {
  const role = picker('Role', roles, visible);
  return {
    content: role.element,
    label: 'Revoke',
    style: 'destroy',
    request: () => ({ action: 'revoke_role', user: name, role: role.read() }),
    outcome: 'The role was revoked.',
  };
}

function changePassword(user) {
  const password = passwordInputs(
    'Clients with the old password are locked out. For a certificate-only user, the cluster silently ignores the new password.',
  );
  return {
    content: password.elements,
    label: 'Change',
    style: 'destroy',
    request: () => ({ action: 'change_password', user, password: password.read() }),
    outcome: 'The password was changed, unless this is a certificate-only user.',
  };
}

export function changeRole(context, name) {
  const subject = ({ roles, users }) => ({
    role: roles.find((it) => it.name === name),
    holders: users.filter((user) => user.roles.includes(name)).length,
  });
  const { role, holders } = subject(context.listing);
  offerChoice({ ...context, subject }, `Role ${visible(name)}`, {
    'Grant a permission': grantPermission(role),
    'Revoke a permission': role.permissions.length > 0 && revokePermission(role),
    'Delete the role': {
      content: note(
        'warn',
        `It is revoked from ${context.listing.cut ? 'at least ' : ''}${plural(holders, 'user')}.`,
      ),
      label: 'Delete',
      style: 'destroy',
      request: () => ({ action: 'delete_role', role: name }),
      outcome: 'The role was deleted.',
    },
  });
}

function grantPermission({ name, permissions }) {
  const [access, kind, key, end, area] = [
    menu(ACCESS),
    menu(SCOPES),
    textInput(),
    textInput(),
    h('div.stack'),
  ];
  const drawInputs = () =>
    fill(
      area,
      {
        prefix: () =>
          field(
            'Prefix',
            key,
            'An asterisk is not a wildcard here. End a folder with its slash: /app also covers /apple.',
          ),
        key: () => field('Key', key),
        range: () => [
          field('First key', key),
          field('Range end', end, 'The range excludes this key.'),
        ],
        from: () => field('First key', key),
        all: () => null,
      }[kind.value](),
    );
  kind.addEventListener('change', drawInputs);
  drawInputs();
  const keys = () => ({ scope: kind.value, key: newKey(key), end: newKey(end) });
  // The cluster replaces the access to the same keys, which may reduce it.
  const warning = h('div', { role: 'status' });
  function warn() {
    const [first, last] = [key, end].map((input) => btoa(fromText(input.value)));
    const isSame = (it) =>
      it.scope === kind.value &&
      (it.scope === 'all' || it.key === first) &&
      (it.scope !== 'range' || it.end.key === last);
    const old = permissions.find(isSame);
    fill(
      warning,
      old &&
        old.access !== access.value &&
        note(
          'warn',
          `This replaces the access “${ACCESS[old.access]}” that the role has to these keys.`,
        ),
    );
  }
  return {
    content: h(
      'div.stack',
      { oninput: warn },
      field('Access', access),
      field('Keys', kind),
      area,
      warning,
    ),
    label: 'Grant',
    request: () => ({ action: 'grant_permission', role: name, access: access.value, keys: keys() }),
    outcome: 'The permission was granted.',
  };
}

function revokePermission({ name, permissions }) {
  const permission = picker(
    'Permission',
    permissions,
    (it) => `${ACCESS[it.access]}: ${h('span', null, scope(it)).textContent}`,
  );
  return {
    content: permission.element,
    label: 'Revoke',
    style: 'destroy',
    request: () => ({
      action: 'revoke_permission',
      role: name,
      key: permission.read().key,
      range_end: permission.read().range_end,
    }),
    outcome: 'The permission was revoked.',
  };
}
