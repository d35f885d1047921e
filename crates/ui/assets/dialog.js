// A modal dialog with a form. The browser keeps the focus inside it, and closes it on Escape.

import { fill, h } from './dom.js';
import { button, failure, note } from './widgets.js';

export class Dialog {
  #closed = new AbortController();
  // Aborts when the dialog closes.
  signal = this.#closed.signal;
  #action = null;
  #onstop = null;
  #isBusy = false;
  // Whether Escape would lose an edit.
  #hasEdit = () => false;
  #problem = h('div');
  #submit = h('button', { type: 'submit', hidden: true });
  #cancel = button('Cancel', () => this.#dismiss());
  #element;

  constructor(title, ...content) {
    const onsubmit = (event) => {
      event.preventDefault();
      if (this.#action) this.run(this.#action);
    };
    const body = h('div.dialog-body.stack', null, content, this.#problem);
    const form = h(
      'form',
      { onsubmit },
      h('h2', { id: 'dialog-title' }, title),
      body,
      h('div.dialog-foot.row', null, this.#cancel, this.#submit),
    );
    const opener = document.activeElement.dataset.id;
    const oncancel = (event) => {
      // A file input sends the same event when its chooser is dismissed.
      if (event.target !== this.#element) return;
      event.preventDefault();
      if (this.#hasEdit() && !this.#problem.querySelector('.unsaved')) this.#warnOfLoss();
      else this.#dismiss();
    };
    const onclose = () => {
      this.#closed.abort();
      this.#element.remove();
      // A live update may have replaced the button that opened the dialog, or removed it.
      if (document.activeElement !== document.body) return;
      (
        document.querySelector(`[data-id="${CSS.escape(opener)}"]`) ?? document.querySelector('h1')
      )?.focus();
    };
    this.#element = h('dialog', { 'aria-labelledby': 'dialog-title', oncancel, onclose }, form);
    document.body.appendChild(this.#element).showModal();
  }

  // Sets what the main button says and does. `style` is `primary` or `destroy`. Without an action
  // the button is disabled.
  offer(label, action, style = 'primary') {
    this.#action = action;
    Object.assign(this.#submit, { textContent: label, className: style, hidden: false });
    this.#setBusy(this.#isBusy);
    this.#cancel.textContent = 'Cancel';
  }

  // Leaves only a button that closes the dialog.
  finish() {
    this.#action = null;
    this.#cancel.textContent = 'Close';
    this.#cancel.focus();
    this.#submit.hidden = true;
  }

  // While `onstop` is set, Cancel and Escape call it instead of closing the dialog.
  stopWith(onstop) {
    this.#onstop = onstop;
    this.#cancel.textContent = onstop ? 'Stop' : 'Cancel';
  }

  // Makes the first Escape warn instead of closing the dialog, while `hasEdit` returns true.
  protect(hasEdit) {
    this.#hasEdit = hasEdit;
    this.#element.addEventListener('input', () =>
      this.#problem.querySelector('.unsaved')?.remove(),
    );
  }

  // Adds content after that of the constructor.
  append(element) {
    this.#problem.before(element);
  }

  // Runs one action at a time, and shows its error.
  async run(action) {
    if (this.#isBusy) return;
    this.#setBusy(true);
    fill(this.#problem);
    try {
      await action();
    } catch (error) {
      if (error.name !== 'AbortError')
        fill(this.#problem, failure(error)).scrollIntoView({ block: 'nearest' });
    }
    this.#setBusy(false);
  }

  close() {
    this.#element.close();
  }

  // With the attribute `disabled`, the button would lose the focus.
  #setBusy(isBusy) {
    this.#isBusy = isBusy;
    this.#submit.ariaDisabled = String(isBusy || !this.#action);
  }

  #warnOfLoss() {
    const warning = note('warn', 'Your changes are not saved. Press Escape again to discard them.');
    warning.classList.add('unsaved');
    warning.role = 'alert';
    fill(this.#problem, warning).scrollIntoView({ block: 'nearest' });
  }

  #dismiss() {
    if (this.#onstop) this.#onstop();
    else this.close();
  }
}
