// Starts the page: takes the token from the link, draws the frame, and shows the screen that the
// address names.

import { accessScreen } from './access.js';
import { activityScreen } from './activity.js';
import { Api } from './api.js';
import { clusterScreen } from './cluster.js';
import { Dialog } from './dialog.js';
import { doctorScreen } from './doctor.js';
import { fill, h, icon } from './dom.js';
import { visible } from './format.js';
import { Health, showHealth } from './health.js';
import { keysScreen } from './keys.js';
import { leasesScreen } from './leases.js';
import { Live } from './live.js';
import { Privacy } from './privacy.js';
import { latest } from './tasks.js';
import { themeSwitch } from './theme.js';
import { usageScreen } from './usage.js';
import { button, empty } from './widgets.js';

const TITLES = {
  keys: 'Keys',
  cluster: 'Cluster',
  usage: 'Usage',
  activity: 'Hot spots',
  leases: 'Leases',
  access: 'Users and roles',
  doctor: 'Doctor',
};
// These screens are made anew for each visit, and stop when their signal aborts. The others stay,
// with what they have loaded.
const SCREENS = {
  cluster: clusterScreen,
  activity: activityScreen,
  leases: leasesScreen,
  access: accessScreen,
};
const TOAST_TIME = 5000;

// Moves a token from the address to the tab's storage, where a reload finds it, but no bookmark or
// shared screen.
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

function route(app, nav, main) {
  const links = Object.fromEntries(
    Object.entries(TITLES).map(([name, title]) => [name, h('a', { href: `#/${name}` }, title)]),
  );
  const keys = keysScreen(app);
  const doctor = doctorScreen(app);
  const persistentScreens = { usage: usageScreen(app), doctor: doctor.element };
  const leave = latest();
  // In a narrow window, the links scroll.
  const revealLink = () =>
    nav.querySelector('[aria-current]').scrollIntoView({ block: 'nearest', inline: 'nearest' });
  let address;
  function show() {
    if (!Dialog.leave()) {
      history.pushState(null, '', address);
      return;
    }
    // A link that promises remedies must not open an old report.
    if (location.hash === '#/doctor?run') {
      history.replaceState(null, '', '#/doctor');
      doctor.run();
    }
    address = location.href;
    const [, path, query = ''] = /^#\/(\w+)(?:\?(.*))?$/s.exec(location.hash) ?? [];
    const name = Object.hasOwn(TITLES, path) ? path : 'keys';
    const signal = leave();
    document.title = `${TITLES[name]} · etcd`;
    for (const [other, link] of Object.entries(links))
      link.ariaCurrent = other === name ? 'page' : null;
    revealLink();
    if (name !== 'keys') {
      fill(main, persistentScreens[name] ?? SCREENS[name](app, signal));
      return;
    }
    links.keys.href = `#/keys?${query}`;
    if (!keys.element.isConnected) fill(main, keys.element);
    keys.show(query, signal);
  }
  fill(nav, Object.values(links));
  window.addEventListener('hashchange', show);
  window.addEventListener('beforeunload', (event) => Dialog.holdsPage && event.preventDefault());
  window.addEventListener('resize', revealLink);
  show();
}

async function start() {
  takeToken();
  window.addEventListener('hashchange', () => takeToken() && location.reload());
  const api = new Api(sessionStorage.getItem('token') ?? '');
  const [nav, about, state] = [
    h('nav', { 'aria-label': 'Screens' }),
    h('div.row.about'),
    h('span.row'),
  ];
  const [banner, main, toast] = [
    h('div.banner', { role: 'alert' }),
    h('main', { tabindex: -1 }),
    toasts(),
  ];
  const privacy = new Privacy();
  const skip = button('Skip to the content', () => main.focus(), 'skip');
  const top = h(
    'div.top',
    null,
    skip,
    h('span.brand', null, icon('logo'), 'etcd'),
    nav,
    h('div.row.push.status', null, about, privacy.element, themeSwitch()),
  );
  fill(document.body, h('header', null, top, banner), main, toast.element);
  let session;
  try {
    session = await api.call('session');
  } catch (error) {
    const needsLink = empty(
      'This tab needs the link',
      'Open the link that etcdctl ui has printed. It contains the token, which each tab needs and which changes with each start.',
    );
    fill(
      main,
      h('h1.unseen', null, 'No access'),
      error.code === 'token'
        ? needsLink
        : empty('This page cannot reach etcdctl ui', error.message),
    );
    return;
  }
  const [endpoint, ...others] = session.endpoints;
  fill(
    about,
    h(
      'span.endpoint',
      { title: session.endpoints.join('\n') },
      session.user && `${visible(session.user)} @ `,
      endpoint,
      others.length > 0 && ` +${others.length}`,
    ),
    state,
  );
  const app = {
    api,
    privacy,
    health: new Health(api),
    live: new Live(api),
    canWrite: session.write,
    canManageUsers: session.manage_users,
    announce: toast.announce,
  };
  showHealth(app, state, banner);
  route(app, nav, main);
  app.live.start();
}

start();
