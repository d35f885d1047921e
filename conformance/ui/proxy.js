// A TCP proxy in front of a member's port, which withholds or cuts its connections.
'use strict';

const { once } = require('node:events');
const net = require('node:net');

// The part of a connection's requests that is searched for a text.
const REMEMBERED_MAX = 1 << 20;

class Proxy {
  // Each is `{ client, server, sent }`.
  #connections = new Set();
  #trigger = null;
  #isHolding = false;
  #cutText = null;
  #listener;

  static async start(url) {
    const proxy = new Proxy();
    proxy.#listener = net.createServer({ noDelay: true }, (client) => proxy.#forward(client, new URL(url)));
    await once(proxy.#listener.listen(0, '127.0.0.1'), 'listening');
    proxy.url = `http://127.0.0.1:${proxy.#listener.address().port}`;
    return proxy;
  }

  // Withholds all responses from the first request that contains `text`.
  holdAfter(text) {
    this.#trigger = text;
  }

  release() {
    this.#trigger = null;
    this.#isHolding = false;
    for (const { server } of this.#connections) server.resume();
  }

  // Ends the connections, now and later, whose requests contain `text`.
  cut(text) {
    this.#cutText = text;
    for (const { client, sent } of this.#connections) if (sent.includes(text)) client.destroy();
  }

  kill() {
    this.cut('');
    this.#listener.close();
  }

  #forward(client, { hostname: host, port }) {
    const server = net.connect({ host, port, noDelay: true });
    const connection = { client, server, sent: '' };
    this.#connections.add(connection);
    for (const socket of [client, server]) {
      socket.on('error', () => {}).on('close', () => {
        this.#connections.delete(connection);
        client.destroySoon();
        server.destroy();
      });
    }
    client.on('data', (data) => {
      if (connection.sent.length < REMEMBERED_MAX) connection.sent += data.toString('latin1');
      if (this.#trigger && connection.sent.includes(this.#trigger)) {
        this.#isHolding = true;
        for (const other of this.#connections) other.server.pause();
      }
      if (this.#cutText !== null && connection.sent.includes(this.#cutText)) client.destroy();
      else server.write(data);
    });
    server.on('data', (data) => client.write(data));
    if (this.#isHolding) server.pause();
  }
}

module.exports = { Proxy };
