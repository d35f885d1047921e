// The client of the routes that crates/ui/README.md describes.

export class ApiError extends Error {
  constructor({ code, message }) {
    super(message);
    this.code = code;
  }
}

const GONE = {
  code: 'gone',
  message: 'etcdctl ui does not respond. If it has stopped, start it again and open its new link.',
};
const BROKEN = {
  code: 'broken',
  message: 'The connection to etcdctl ui broke before its response was complete.',
};

// Replaces a network error with a message for the user. An abort is passed through.
async function explained(promise, explanation) {
  try {
    return await promise;
  } catch (error) {
    throw error.name === 'AbortError' ? error : new ApiError(explanation);
  }
}

export class Api {
  #token;

  constructor(token) {
    this.#token = token;
  }

  // `body` is an object, or a file to upload.
  async #post(route, body, { signal, headers } = {}) {
    const isFile = body instanceof Blob;
    const request = fetch(`api/${route}`, {
      method: 'POST',
      headers: {
        'Authorization': `Bearer ${this.#token}`,
        'Content-Type': isFile ? 'application/octet-stream' : 'application/json',
        ...headers,
      },
      body: isFile ? body : JSON.stringify(body),
      signal,
    });
    const response = await explained(request, GONE);
    if (!response.ok) throw new ApiError((await explained(response.json(), BROKEN)).error);
    return response;
  }

  /** @param {AbortSignal} [signal] */
  async call(route, body = {}, signal = undefined) {
    const result = await explained((await this.#post(route, body, { signal })).json(), BROKEN);
    signal?.throwIfAborted();
    return result;
  }

  // Yields the objects of a stream, and throws its error.
  async *stream(route, body, options) {
    const response = await this.#post(route, body, options);
    let rest = '';
    for await (const text of chunks(response.body.pipeThrough(new TextDecoderStream()))) {
      const lines = (rest + text).split('\n');
      rest = lines.pop();
      for (const message of lines.filter(Boolean).map((line) => JSON.parse(line))) {
        if (message.type === 'error') throw new ApiError(message.error);
        yield message;
      }
    }
  }

  // Saves a response as a file, but only if it is complete. `onchunk` sees each piece as it
  // arrives.
  async save(route, body, name, { signal, onchunk } = {}) {
    const parts = [];
    for await (const chunk of chunks((await this.#post(route, body, { signal })).body)) {
      parts.push(chunk);
      onchunk?.(chunk);
    }
    const href = URL.createObjectURL(new Blob(parts, { type: 'application/octet-stream' }));
    Object.assign(document.createElement('a'), { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  }
}

async function* chunks(body) {
  const reader = body.getReader();
  for (;;) {
    const { done, value } = await explained(reader.read(), BROKEN);
    if (done) return;
    yield value;
  }
}
