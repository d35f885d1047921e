// Finds deleted keys by their names. A member reads its whole history for that, so it happens only
// on request.
// @ts-check

import { fill, h } from './dom.js';
import { entryLink } from './heading.js';
import { button, failure, loading, table } from './widgets.js';

/** @typedef {{ key: string, text: string }} Key */

/**
 * @param {import('./api.js').Api} api
 * @param {{ prefix: string, parts: string[] }} query
 * @param {AbortSignal} signal
 * @returns {HTMLElement}
 */
export function deletedKeysView(api, { prefix, parts }, signal) {
  const element = h('div.deleted', null, button('Search the deleted keys', search, 'small'));
  /** @param {Key} deleted */
  const link = ({ key, text }) => entryLink('key', atob(key), text);
  async function search() {
    fill(element, loading());
    try {
      const request = { prefix: btoa(prefix), parts: parts.map(btoa) };
      const { keys, cut } = await api.call('deleted', request, signal);
      fill(
        element,
        keys.length > 0
          ? table('Deleted keys', [['Deleted since the last compaction', link]], keys)
          : h('p.hint', null, 'No such key was deleted since the last compaction.'),
        cut && h('p.hint', null, 'There are more. Type more of the name.'),
      );
    } catch (error) {
      if (!signal.aborted) fill(element, failure(error, search));
    }
  }
  return element;
}
