// A modal dialog with a form. The browser keeps the focus inside it, and closes it on Escape.
//
// Enter presses only the main button. What destroys data, or confirms what the dialog has just
// shown, has a button of its own, so that a repeated key or click cannot reach it.

import { fill, h } from './dom.js';
import { button, failure, note } from './widgets.js';

export class Dialog {
  // The dialog that was opened last.
  static #latest = null;

  // Whether leaving the page would lose an edit or interrupt an operation.
  static get holdsPage() {
    const dialog = Dialog.#latest;
    return Boolean(dialog?.#element.open && (dialog.#onstop || dialog.#hasEdit()));
  }

  // Closes the open dialog for a change of address. If it holds the page, it says so and stays.
  static leave() {
    const dialog = Dialog.#latest;
    if (!Dialog.holdsPage) {
      dialog?.close();
      return true;
    }
    dialog.#warn(
      dialog.#onstop
        ? 'The operation is still running. Wait for its end, or press Stop.'
        : 'Your changes are not saved. Save them, or press Cancel to discard them.',
    );
    return false;
  }

  #closed = new AbortController();
  // Aborts when the dialog closes.
  signal = this.#closed.signal;
  #action = null;
  #confirmedAction = null;
  #onstop = null;
  #isBusy = false;
  // Whether Escape would lose an edit.
  #hasEdit = () => false;
  #problem = h('div');
  #submit = h('button', { type: 'submit', hidden: true });
  #confirm = h('button', {
    type: 'button',
    hidden: true,
    // The second click of a double click was aimed at whatever was here before.
    onclick: ({ detail, target }) =>
      detail < 2 &&
      this.#confirmedAction &&
      target.form.reportValidity() &&
      this.run(this.#confirmedAction),
  });
  #body;
  #cancel = button('Cancel', () => this.#dismiss());
  #element;

  constructor(title, ...content) {
    const onsubmit = (event) => {
      event.preventDefault();
      if (this.#action) this.run(this.#action);
    };
    this.#body = h('div.dialog-body.stack', null, content, this.#problem);
    const form = h(
      'form',
      { onsubmit },
      h('h2', { id: 'dialog-title' }, title),
      this.#body,
      h('div.dialog-foot.row', null, this.#cancel, this.#submit, this.#confirm),
    );
    const opener = document.activeElement.dataset.id;
    const oncancel = (event) => {
      // A file input sends the same event when its chooser is dismissed.
      if (event.target !== this.#element) return;
      event.preventDefault();
      if (this.#hasEdit() && !this.#problem.querySelector('.unsaved'))
        this.#warn('Your changes are not saved. Press Escape again to discard them.');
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
    Dialog.#latest = this;
  }

  // Sets what the dialog does. `style` is `primary` or `destroy`. Without an action the button is
  // disabled.
  offer(label, action, style = 'primary') {
    const isMain = style !== 'destroy';
    this.#action = isMain ? action : null;
    Object.assign(this.#submit, { textContent: label, hidden: !isMain });
    if (isMain) this.withdraw();
    else this.ask(label, action);
    this.#cancel.textContent = 'Cancel';
  }

  // Adds a button that confirms what the dialog shows now.
  ask(label, action, style = 'destroy') {
    this.withdraw();
    this.#confirmedAction = action;
    this.#submit.className = '';
    Object.assign(this.#confirm, { textContent: label, className: style, hidden: false });
    this.#setBusy(this.#isBusy);
  }

  // Removes that button. It loses the focus, which must not confirm the next question.
  withdraw() {
    if (document.activeElement === this.#confirm) {
      this.#body.tabIndex = -1;
      this.#body.focus({ preventScroll: true });
    }
    this.#confirmedAction = null;
    this.#confirm.hidden = true;
    this.#submit.className = 'primary';
    this.#setBusy(this.#isBusy);
  }

  // Leaves only a button that closes the dialog.
  finish() {
    this.#action = null;
    this.withdraw();
    this.#cancel.textContent = 'Close';
    this.#cancel.focus();
    this.#submit.hidden = true;
  }

  // While `onstop` is set, Cancel and Escape call it instead of closing the dialog.
  stopWith(onstop) {
    this.#onstop = onstop;
    if (!onstop) fill(this.#problem);
    this.#cancel.textContent = onstop ? 'Stop' : 'Cancel';
  }

  // While `hasEdit` returns true, the first Escape warns, and the page cannot be left unasked.
  protect(hasEdit) {
    this.#hasEdit = hasEdit;
    this.#element.addEventListener('input', () =>
      this.#problem.querySelector('.unsaved')?.remove(),
    );
  }

  // Adds content after that of the constructor.
  append(...elements) {
    this.#problem.before(...elements);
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

  // With the attribute `disabled`, the button would lose the focus. Text that was typed during a
  // write would be lost when the dialog closes.
  #setBusy(isBusy) {
    this.#isBusy = isBusy;
    for (const area of this.#body.querySelectorAll('textarea')) area.readOnly = isBusy;
    this.#submit.ariaDisabled = String(isBusy || !this.#action);
    this.#confirm.ariaDisabled = String(isBusy || !this.#confirmedAction);
  }

  #warn(text) {
    const warning = note('warn', text);
    warning.classList.add('unsaved');
    warning.role = 'alert';
    fill(this.#problem, warning).scrollIntoView({ block: 'nearest' });
  }

  #dismiss() {
    if (this.#onstop) this.#onstop();
    else this.close();
  }
}
