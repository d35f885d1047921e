// The switch that hides all values. The browser remembers it in a cookie, which unlike its other
// storage does not depend on the port. So it applies to all tabs, and after a restart of the command.
// @ts-check

import { h } from './dom.js';

const COOKIE = 'etcdctl-ui-hide-values';
// Browsers keep a cookie for at most 400 days, so each visit renews it.
const LIFETIME = 400 * 86400;

const isStored = () => document.cookie.split('; ').includes(`${COOKIE}=true`);

/** @param {boolean} hidesAll */
function store(hidesAll) {
  document.cookie = `${COOKIE}=${hidesAll}; path=/; max-age=${LIFETIME}; samesite=strict`;
}

// Sends the event `change`.
export class Privacy extends EventTarget {
  /** @type {HTMLInputElement} */
  #input = h('input', { type: 'checkbox', role: 'switch', checked: isStored() });
  element = h('label.switch', null, this.#input, 'Hide values');

  constructor() {
    super();
    store(this.hidesAll);
    this.#input.addEventListener('change', () => {
      store(this.hidesAll);
      this.dispatchEvent(new Event('change'));
    });
    cookieStore.addEventListener('change', () => {
      if (isStored() === this.hidesAll) return;
      this.#input.checked = isStored();
      this.dispatchEvent(new Event('change'));
    });
  }

  /** @returns {boolean} */
  get hidesAll() {
    return this.#input.checked;
  }
}
