// Shows what a write would do to a value, before the user confirms it.
// @ts-check

import { compareValues } from './comparison.js';
import { fill, h } from './dom.js';
import { latest } from './tasks.js';
import { failure, loading } from './widgets.js';

/**
 * @typedef {import('./reader.js').Reader} Reader
 * @typedef {[route: string, request: object]} Side Where a value comes from.
 */

export const NOTHING = { content: '', source: '', mod_revision: 0 };

/** @type {(version: { mod_revision: number }) => Side | null} */
export const stored = ({ mod_revision: revision }) =>
  revision === 0 ? null : ['value', { revision }];

/**
 * Compares two whole values, so that no change is out of sight, and follows `reader` until `signal`
 * aborts. A null side has no value. `ready` resolves when the comparison or its failure is shown.
 * @param {Reader} reader
 * @param {(Side | null)[]} sides
 * @param {AbortSignal} signal
 * @returns {{ element: HTMLElement, ready: Promise<void> }}
 */
export function changeView(reader, sides, signal) {
  const element = h('div.stack');
  const restart = latest(signal);
  async function draw() {
    const current = restart();
    fill(element, loading());
    try {
      const [old, now] = await Promise.all(
        sides.map((side) =>
          side ? reader.call(side[0], { ...side[1], whole: true }, current) : NOTHING,
        ),
      );
      current.throwIfAborted();
      fill(
        element,
        compareValues(old, now, () => reader.reveal()),
      );
    } catch (error) {
      if (!current.aborted) fill(element, failure(error, draw));
    }
  }
  reader.addEventListener('change', draw, { signal });
  return { element, ready: draw() };
}
