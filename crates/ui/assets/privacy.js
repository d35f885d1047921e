// The switch that hides all values. The browser remembers it, and applies it to all tabs.
// @ts-check

import { h } from './dom.js';

const SETTING = 'hide values';

// Sends the event `change`.
export class Privacy extends EventTarget {
  /** @type {HTMLInputElement} */
  #input = h('input', { type: 'checkbox', role: 'switch' });
  element = h('label.switch', null, this.#input, 'Hide values');

  constructor() {
    super();
    const apply = () => {
      this.#input.checked = localStorage.getItem(SETTING) === 'true';
      this.dispatchEvent(new Event('change'));
    };
    this.#input.addEventListener('change', () => {
      localStorage.setItem(SETTING, String(this.hidesAll));
      apply();
    });
    window.addEventListener('storage', ({ key }) => key === SETTING && apply());
    apply();
  }

  /** @returns {boolean} */
  get hidesAll() {
    return this.#input.checked;
  }
}
