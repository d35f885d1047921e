// The processes behind the page: members, and etcdctl ui. A member also acts as the "other client", through its JSON gateway.
'use strict';

const assert = require('node:assert/strict');
const { execFile, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { promisify } = require('node:util');
const { Proxy } = require('./proxy');

// How long a condition may take. Only a failing case waits so long.
const PATIENCE = Number(process.env.UI_PATIENCE_MS ?? 40_000);
const TRANSACTION_MAX = 128;

// Repeats `check` until it no longer throws, and returns its result.
async function eventually(check, patience = PATIENCE) {
  for (const deadline = Date.now() + patience; ; await sleep(25)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

const base64 = (data) => Buffer.from(data).toString('base64');
// The end of the range of a prefix in ASCII.
const rangeEnd = (prefix) => prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);

class Process {
  constructor(binary, args, stdio) {
    this.child = spawn(binary, args, { stdio });
    const kill = () => this.child.kill('SIGKILL');
    process.on('exit', kill);
    this.ended = once(this.child, 'exit').finally(() => process.off('exit', kill));
  }

  async kill() {
    this.child.kill('SIGKILL');
    await this.ended;
  }
}

class Member {
  constructor(binary, folder, name, [clientPort, peerPort]) {
    Object.assign(this, { binary, folder, name, url: `http://127.0.0.1:${clientPort}`, peerListener: `http://127.0.0.1:${peerPort}` });
    this.peer = this.peerListener;
  }

  // Starts the process as one of `members`. A restart keeps the flags.
  spawn(members, moreFlags = this.moreFlags) {
    this.moreFlags = moreFlags;
    const flags = {
      'name': this.name,
      'data-dir': path.join(this.folder, this.name),
      'listen-client-urls': this.url,
      'advertise-client-urls': this.url,
      'listen-peer-urls': this.peerListener,
      'initial-advertise-peer-urls': this.peer,
      'initial-cluster': members.map(({ name, peer }) => `${name}=${peer}`).join(','),
      'max-request-bytes': 8 << 20,
      'bcrypt-cost': 4,
      ...moreFlags,
    };
    fs.mkdirSync(this.folder, { recursive: true });
    const log = fs.openSync(path.join(this.folder, `${this.name}.log`), 'a');
    this.process = new Process(this.binary, Object.entries(flags).map(([name, value]) => `--${name}=${value}`), ['ignore', log, log]);
    fs.closeSync(log);
  }

  healthy(patience) {
    return eventually(async () => assert.match(await (await fetch(`${this.url}/health`, { signal: AbortSignal.timeout(5000) })).text(), /"true"/), patience);
  }

  async kill() {
    await this.process?.kill();
  }

  // Runs `action` while the member answers nothing.
  async whilePaused(action) {
    this.process.child.kill('SIGSTOP');
    await action().finally(() => this.process.child.kill('SIGCONT'));
  }

  // The member's ID in hexadecimal.
  async id() {
    return BigInt((await this.call('maintenance/status')).header.member_id).toString(16);
  }

  async call(route, body = {}) {
    const response = await fetch(`${this.url}/v3/${route}`, { method: 'POST', body: JSON.stringify(body) });
    const text = await response.text();
    assert.ok(response.ok, `${route}: ${text}`);
    return JSON.parse(text);
  }

  // Returns the revision of the write.
  async put(key, value, lease) {
    return Number((await this.call('kv/put', { key: base64(key), value: base64(value), lease })).header.revision);
  }

  // Writes pairs of a key and a value.
  async putAll(pairs) {
    for (let at = 0; at < pairs.length; at += TRANSACTION_MAX) {
      const success = pairs.slice(at, at + TRANSACTION_MAX).map(([key, value]) => ({ request_put: { key: base64(key), value: base64(value) } }));
      await this.call('kv/txn', { success });
    }
  }

  delete(key) {
    return this.call('kv/deleterange', { key: base64(key) });
  }

  // Removes all history, and returns when it is gone from the database.
  async compact() {
    await this.call('kv/compaction', { revision: await this.put('/compacted', ''), physical: true });
  }

  // The bytes of a value, or undefined.
  async get(key) {
    const { kvs } = await this.call('kv/range', { key: base64(key) });
    return kvs && Buffer.from(kvs[0].value ?? '', 'base64');
  }

  // The keys below a prefix, without it, and their values. Each byte is one character.
  async below(prefix) {
    const { kvs = [] } = await this.call('kv/range', { key: base64(prefix), range_end: base64(rangeEnd(prefix)) });
    return Object.fromEntries(kvs.map(({ key, value = '' }) => [atob(key).slice(prefix.length), atob(value)]));
  }

  async count(prefix) {
    return Number((await this.call('kv/range', { key: base64(prefix), range_end: base64(rangeEnd(prefix)), count_only: true })).count ?? 0);
  }

  async grant(name, role, key, permType) {
    await this.call('auth/user/add', { name, password: 'secret' });
    await this.call('auth/role/add', { name: role });
    if (key) await this.call('auth/role/grant', { name: role, perm: { permType, key: base64(key), range_end: base64(rangeEnd(key)) } });
    await this.call('auth/user/grant', { user: name, role });
  }
}

// Starts a cluster with one member for each two ports. `flags` returns more flags for the member with an index. With `proxied`, the
// peers reach each member through its `proxy`.
async function startCluster(binary, folder, ports, { patience, flags, proxied } = {}) {
  const members = Array.from({ length: ports.length / 2 }, (_, index) => new Member(binary, folder, `m${index + 1}`, ports.slice(2 * index)));
  for (const member of proxied ? members : []) {
    member.proxy = await Proxy.start(member.peerListener);
    member.peer = member.proxy.url;
  }
  members.forEach((member, index) => member.spawn(members, flags?.(index)));
  await Promise.all(members.map((member) => member.healthy(patience)));
  return members;
}

// Starts a member that advertises only `secureUrl`, where it demands a client certificate. The case itself still uses plain text.
async function startSecureMember(binary, folder, ports, certificates) {
  const member = new Member(binary, folder, 'm1', ports);
  member.secureUrl = `https://127.0.0.1:${ports[2]}`;
  member.spawn([member], {
    'listen-client-urls': `${member.url},${member.secureUrl}`,
    'advertise-client-urls': member.secureUrl,
    'cert-file': path.join(certificates, 'server.crt'),
    'key-file': path.join(certificates, 'server.key'),
    'trusted-ca-file': path.join(certificates, 'ca.crt'),
    'client-cert-auth': true,
    'auth-token': `jwt,sign-method=HS256,priv-key=${path.join(certificates, 'server.key')}`,
  });
  await member.healthy();
  return member;
}

// Starts etcdctl ui, and returns its process with its `output` and the `link` in it.
async function startUi(etcdctl, members, flags = []) {
  const ui = new Process(etcdctl, ['ui', `--endpoints=${members.map(({ url }) => url).join(',')}`, ...flags], ['ignore', 'pipe', 'pipe']);
  ui.output = '';
  for (const stream of [ui.child.stdout, ui.child.stderr]) stream.on('data', (data) => { ui.output += data; });
  ui.link = await eventually(() => (/http:\/\/127\.0\.0\.1:\d+\/#token=\w+(?=\s)/.exec(ui.output) ?? assert.fail(`no link in: ${ui.output}`))[0]);
  return ui;
}

// Returns the `stdout` and `stderr` of a command, or throws if it fails.
const runEtcdctl = (etcdctl, member, args) => promisify(execFile)(etcdctl, [`--endpoints=${member.url}`, `--command-timeout=${PATIENCE}ms`, ...args]);

module.exports = { Member, PATIENCE, eventually, runEtcdctl, startCluster, startSecureMember, startUi };
