// Builds elements. Strings become text nodes and are never parsed as HTML, so a key, value or name
// cannot become markup.

const SVG = 'http://www.w3.org/2000/svg';

// Outlines on a grid of 16 by 16.
const ICONS = {
  chevron: 'M6 4l4 4-4 4',
  folder: 'M2 4.5a1 1 0 0 1 1-1h3l1.5 1.7H13a1 1 0 0 1 1 1V12a1 1 0 0 1-1 1H3a1 1 0 0 1-1-1z',
  key: 'M4.5 2H9l3.5 3.5V13a1 1 0 0 1-1 1h-7a1 1 0 0 1-1-1V3a1 1 0 0 1 1-1zM9 2v3.5h3.5',
  search: 'M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9zM10.4 10.4 14 14',
  more: 'M8 3v9M4.5 8.5 8 12l3.5-3.5',
  lock: 'M4.5 7h7a1 1 0 0 1 1 1v4.5a1 1 0 0 1-1 1h-7a1 1 0 0 1-1-1V8a1 1 0 0 1 1-1zM5.5 7V5a2.5 2.5 0 0 1 5 0v2',
  check: 'M3 8.5l3.2 3.2L13 4.8',
  warning: 'M8 2.2 14.3 13.3H1.7zM8 6.5v3M8 11.4v.1',
  logo: 'M8 2a2 2 0 1 0 0 4 2 2 0 0 0 0-4zM3.7 9.5a2 2 0 1 0 0 4 2 2 0 0 0 0-4zM12.3 9.5a2 2 0 1 0 0 4 2 2 0 0 0 0-4zM7 5.8 4.7 9.7M9 5.8l2.3 3.9M5.7 11.5h4.6',
};

// Makes an element from a name such as `div.card.wide`. An attribute `onclick` is a listener.
// Attributes that are null, undefined or false are left out, except that `aria-` attributes spell
// out their booleans.
export function h(name, attributes, ...children) {
  const [tag, ...classes] = name.split('.');
  const element = document.createElement(tag);
  if (classes.length > 0) element.className = classes.join(' ');
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (value === null || value === undefined) continue;
    if (key.startsWith('on')) element.addEventListener(key.slice(2), value);
    else if (key.startsWith('aria-')) element.setAttribute(key, value);
    else if (value !== false) element.setAttribute(key, value === true ? '' : value);
  }
  return fill(element, ...children);
}

// Replaces the children of an element. Arrays are flattened; null, undefined and false are left
// out.
export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((child) => child || child === 0));
  return element;
}

// Like `fill`, for content that refreshes itself. It changes only the nodes that differ, so that a
// refresh disturbs neither a click, the selection, the focus nor a screen reader. An element with a
// listener needs a `data-id` that names what it does, because an element that stays keeps its old
// listener.
export function refill(element, ...children) {
  const focused = element.contains(document.activeElement) && document.activeElement.dataset.id;
  patchChildren(element, fill(element.cloneNode(false), ...children));
  if (focused)
    element.querySelector(`[data-id="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
}

function patchChildren(parent, model) {
  const [olds, news] = [[...parent.childNodes], [...model.childNodes]];
  for (const old of olds.slice(news.length)) old.remove();
  news.forEach((node, index) => (olds[index] ? patch(olds[index], node) : parent.append(node)));
}

function patch(old, node) {
  if (old.isEqualNode(node)) return;
  const isAlike =
    old instanceof Element && old.nodeName === node.nodeName && old.dataset.id === node.dataset.id;
  if (!isAlike || old.nodeName === 'INPUT') {
    old.replaceWith(node);
    return;
  }
  for (const name of old.getAttributeNames())
    if (!node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) {
    // The content security policy forbids the attribute `style`, but not the property.
    if (name === 'style') old.style.cssText = value;
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  patchChildren(old, node);
}

export function svg(tag, attributes, ...children) {
  const element = document.createElementNS(SVG, tag);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  return fill(element, children);
}

export const icon = (name) =>
  svg(
    'svg',
    { class: `icon icon-${name}`, viewBox: '0 0 16 16', 'aria-hidden': true },
    svg('path', { d: ICONS[name] }),
  );
