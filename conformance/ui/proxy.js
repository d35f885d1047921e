// A TCP proxy in front of a member's port, which withholds or cuts its connections.
// @ts-check
'use strict';

const { once } = require('node:events');
const net = require('node:net');

// The part of a connection's requests that is searched for a text.
const REMEMBERED_MAX = 1 << 20;

class Proxy {
  url = '';
  /** @type {Set<{ client: net.Socket, server: net.Socket, sent: string }>} */
  #connections = new Set();
  /** @type {string | null} */
  #trigger = null;
  #isHolding = false;
  /** @type {string | null} */
  #cutText = null;
  #listener = net.createServer({ noDelay: true });

  /** @param {string} url */
  static async start(url) {
    const proxy = new Proxy();
    proxy.#listener.on('connection', (client) => proxy.#forward(client, new URL(url)));
    await once(proxy.#listener.listen(0, '127.0.0.1'), 'listening');
    const { port } = /** @type {net.AddressInfo} */ (proxy.#listener.address());
    proxy.url = `http://127.0.0.1:${port}`;
    return proxy;
  }

  // Withholds all responses from the first request that contains `text`.
  /** @param {string} text */
  holdAfter(text) {
    this.#trigger = text;
  }

  release() {
    this.#trigger = null;
    this.#isHolding = false;
    for (const { server } of this.#connections) server.resume();
  }

  // Ends the connections, now and later, whose requests contain `text`.
  /** @param {string} text */
  cut(text) {
    this.#cutText = text;
    for (const { client, sent } of this.#connections) if (sent.includes(text)) client.destroy();
  }

  kill() {
    this.cut('');
    this.#listener.close();
  }

  /**
   * @param {net.Socket} client
   * @param {URL} target
   */
  #forward(client, { hostname: host, port }) {
    const server = net.connect({ host, port: Number(port), noDelay: true });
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
