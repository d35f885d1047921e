// Starts the page: takes the token from the link, draws the frame, and shows the screen that the address names.

import { accessScreen } from './access.js';
import { activityScreen } from './activity.js';
import { Api } from './api.js';
import { clusterScreen } from './cluster.js';
import { fill, h, icon, refill } from './dom.js';
import { visible } from './format.js';
import { keysScreen } from './keys.js';
import { leasesScreen } from './leases.js';
import { Live } from './live.js';
import { latest } from './tasks.js';
import { themeSwitch } from './theme.js';
import { badge, button, empty, note } from './widgets.js';

const TITLES = { keys: 'Keys', cluster: 'Cluster', activity: 'Hot spots', leases: 'Leases', access: 'Users and roles' };
// These screens are made anew for each visit, and stop when their signal aborts. The keys' screen stays, with its tree.
const SCREENS = { cluster: clusterScreen, activity: activityScreen, leases: leasesScreen, access: accessScreen };
const TOAST_TIME = 5000;

// Moves a token from the address to the tab's storage, where a reload finds it, but no bookmark or shared screen.
function takeToken() {
  const [, token] = /^#token=(\w+)$/.exec(location.hash) ?? [];
  if (!token) return false;
  sessionStorage.setItem('token', token);
  history.replaceState(null, '', '#/keys');
  return true;
}

function toasts() {
  const element = h('div.toast', { role: 'status' });
  let timer;
  function announce(text) {
    fill(element, h('p', null, text));
    clearTimeout(timer);
    timer = setTimeout(() => fill(element), TOAST_TIME);
  }
  return { element, announce };
}

function showConnection(live, state, banner) {
  live.on('state', ({ error }) => {
    const isDenied = error?.code === 'denied';
    if (isDenied) refill(state, badge('No live updates'));
    else refill(state, error ? badge('Reconnecting', 'warn') : badge('Live', 'good'));
    const lead = error?.code === 'unavailable' && h('strong', null, 'What you see may be out of date. ');
    refill(banner, error && !isDenied && note('warn', lead, error.message));
  });
}

function route(app, nav, main) {
  const links = Object.fromEntries(Object.entries(TITLES).map(([name, title]) => [name, h('a', { href: `#/${name}` }, title)]));
  const keys = keysScreen(app);
  const leave = latest();
  function show() {
    const [, path, query = ''] = /^#\/(\w+)(?:\?(.*))?$/s.exec(location.hash) ?? [];
    const name = Object.hasOwn(TITLES, path) ? path : 'keys';
    const signal = leave();
    document.querySelector('dialog')?.close();
    document.title = `${TITLES[name]} · etcd`;
    for (const [other, link] of Object.entries(links)) link.ariaCurrent = other === name ? 'page' : null;
    if (name !== 'keys') {
      fill(main, SCREENS[name](app, signal));
      return;
    }
    links.keys.href = `#/keys?${query}`;
    if (!keys.element.isConnected) fill(main, keys.element);
    keys.show(query, signal);
  }
  fill(nav, Object.values(links));
  window.addEventListener('hashchange', show);
  show();
}

async function start() {
  takeToken();
  window.addEventListener('hashchange', () => takeToken() && location.reload());
  const api = new Api(sessionStorage.getItem('token') ?? '');
  const [nav, about, state] = [h('nav', { 'aria-label': 'Screens' }), h('div.row'), h('span.row')];
  const [banner, main, toast] = [h('div.banner', { role: 'alert' }), h('main', { tabindex: -1 }), toasts()];
  const skip = button('Skip to the content', () => main.focus(), 'skip');
  const top = h('div.top', null, skip, h('span.brand', null, icon('logo'), 'etcd'), nav, h('div.row.push', null, about, themeSwitch()));
  fill(document.body, h('header', null, top, banner), main, toast.element);
  let session;
  try {
    session = await api.call('session');
  } catch (error) {
    const hint = error.code === 'token' ? 'Open the link that etcdctl ui has printed. It contains the token, which changes with each start.' : error.message;
    fill(main, h('h1.unseen', null, 'No access'), empty('This page cannot reach the cluster', hint));
    return;
  }
  const [endpoint, ...others] = session.endpoints;
  fill(
    about,
    h('span.endpoint', { title: session.endpoints.join('\n') }, session.user && `${visible(session.user)} @ `, endpoint, others.length > 0 && ` +${others.length}`),
    session.write ? badge('Writable', 'accent') : h('span.row', { title: 'Start etcdctl ui with --write to change keys.' }, badge('Read-only')),
    state,
  );
  const live = new Live(api);
  showConnection(live, state, banner);
  route({ api, live, canWrite: session.write, announce: toast.announce }, nav, main);
  live.start();
}

start();
