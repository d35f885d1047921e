// The frame of the screens of cards.

import { fill, h, refill } from './dom.js';
import { repeat, serial } from './tasks.js';
import { failure, loading } from './widgets.js';

// A screen that polls. After a failure it keeps the last response, below the error. `poll` returns
// a response, and `draw` turns it into the screen's content. `controls` are placed beside the
// title.
export function screen({ title, controls, interval, poll, draw }, signal) {
  const [problem, content] = [h('div.problem'), h('div.cards', null, loading())];
  let response = null;
  const redraw = () => response && refill(content, draw(response));
  const reload = serial(async () => {
    try {
      response = await poll();
    } catch (error) {
      if (signal.aborted) return;
      refill(problem, failure(error, reload));
      if (!response) fill(content);
      return;
    }
    fill(problem);
    redraw();
  });
  repeat(reload, interval, signal);
  return { element: frame(title, controls, problem, content), reload, redraw };
}

// The frame scrolls and can take the focus, so that the keyboard can scroll a screen that has no
// controls.
export function frame(title, controls, ...content) {
  const head = h(
    'div.row',
    null,
    h('h1', { tabindex: -1 }, title),
    h('div.row.push', null, controls),
  );
  return h(
    'div.screen',
    { role: 'region', 'aria-label': `${title} screen`, tabindex: 0 },
    h('div.cards', null, head, content),
  );
}

// A figure with its name above it, and a remark below.
export function tile(name, value, remark) {
  return h(
    'div.tile',
    null,
    h('dt', null, name),
    h('dd.tile-value', null, value),
    h('dd.hint', null, remark),
  );
}
