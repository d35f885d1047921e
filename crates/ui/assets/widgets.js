// The small parts that all screens share: states, badges, tables, tabs and meters.

import { fill, h, icon } from './dom.js';

export const button = (label, onclick, style) =>
  h(style ? `button.${style}` : 'button', { type: 'button', 'data-id': label, onclick }, label);

// Copies what `text` returns to the clipboard.
export function copyButton(app, label, text, style) {
  const copy = () =>
    navigator.clipboard.writeText(text()).then(
      () => app.announce('Copied.'),
      () => app.announce('The browser does not allow copying.'),
    );
  return button(label, copy, style);
}

// `tone` is `plain`, `accent`, `good`, `warn` or `bad`.
export const badge = (text, tone = 'plain') => h(`span.badge.${tone}`, null, text);

export const mono = (text) => h('bdi.mono', null, text);

export const loading = () => h('p.state.loading', null, 'Loading…');

export const empty = (title, ...hint) =>
  h('div.state', null, h('p.state-title', null, title), hint.length > 0 && h('p', null, hint));

export const note = (tone, ...content) =>
  h(
    `div.note.${tone}`,
    null,
    tone !== 'plain' && icon(tone === 'good' ? 'check' : 'warning'),
    h('div', null, content),
  );

export function failure(error, retry) {
  return h(
    'div.note.bad',
    { role: 'alert' },
    icon('warning'),
    h('div', null, error.message),
    retry && button('Try again', retry),
  );
}

// Stands in for a value that is hidden.
export function secretNote(value, reveal) {
  return h(
    'div.note.plain',
    null,
    icon('lock'),
    h(
      'div',
      null,
      h('strong', null, 'This value is hidden. '),
      value.secret ?? 'The switch “Hide values” is on.',
    ),
    reveal && button('Reveal', reveal),
  );
}

// Names with their values, side by side. Pairs that are false are left out.
export const facts = (...pairs) =>
  h(
    'dl.facts',
    null,
    pairs
      .filter(Boolean)
      .map(([name, value]) => h('div', null, h('dt', null, name), h('dd', null, value))),
  );

export function card(title, aside, ...content) {
  return h(
    'section.card',
    { 'aria-label': title },
    h('div.card-head', null, h('h2', null, title), aside),
    content,
  );
}

// A column is `[title, cell, class]`, where `cell` turns a row into the cell's content.
export function table(label, columns, rows) {
  const head = columns.map(([title, , style]) => h('th', { scope: 'col', class: style }, title));
  const line = (row) =>
    h(
      'tr',
      null,
      columns.map(([, cell, style]) => h('td', { class: style }, cell(row))),
    );
  return h(
    'table',
    { 'aria-label': label },
    h('thead', null, h('tr', null, head)),
    h('tbody', null, rows.map(line)),
  );
}

// A bar that repeats a number beside it, so screen readers skip it. Each share, from 0 to 1, is
// drawn over the one before.
export function bar(tone, ...shares) {
  const parts = shares.map((share) => {
    const part = h('span');
    part.style.width = `${(Math.min(1, Math.max(0, share || 0)) * 100).toFixed(1)}%`;
    return part;
  });
  return h(`span.bar.${tone}`, { 'aria-hidden': true }, parts);
}

// Radio buttons. With the style `choice` they look like one switch, and with `options` like boxes
// side by side.
export function choice(label, options, chosen, onchoose, style = 'choice') {
  const option = ([value, text]) => {
    const input = h('input', {
      type: 'radio',
      name: label,
      value,
      checked: value === chosen,
      onchange: () => onchoose(value),
    });
    return h('label', null, input, h('span', null, text));
  };
  return h(
    `div.${style}`,
    { role: 'radiogroup', 'aria-label': label },
    Object.entries(options).map(option),
  );
}

// Tabs over one panel. `onselect` gets the tab's name and fills the panel.
export function tabs(label, names, onselect) {
  const panel = h('div.panel', { role: 'tabpanel', id: 'panel' });
  const buttons = names.map((name) =>
    h(
      'button',
      { type: 'button', role: 'tab', 'aria-controls': panel.id, onclick: () => select(name) },
      name,
    ),
  );
  function select(name) {
    buttons.forEach((tab, index) => {
      tab.setAttribute('aria-selected', names[index] === name);
      tab.tabIndex = names[index] === name ? 0 : -1;
    });
    panel.setAttribute('aria-label', name);
    fill(panel);
    onselect(name);
  }
  function onkeydown(event) {
    const at = buttons.indexOf(event.target);
    const to = { ArrowLeft: at - 1, ArrowRight: (at + 1) % names.length, Home: 0, End: -1 }[
      event.key
    ];
    if (to === undefined) return;
    event.preventDefault();
    buttons.at(to).focus();
    select(names.at(to));
  }
  return {
    list: h('div.tabs', { role: 'tablist', 'aria-label': label, onkeydown }, buttons),
    panel,
    select,
  };
}

export function field(label, control, hint) {
  return h(
    'div.field',
    null,
    h('label', null, h('span', null, label), control),
    hint && h('p.hint', null, hint),
  );
}
