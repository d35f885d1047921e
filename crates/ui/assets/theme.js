// The switch between the system's theme, the light one and the dark one. The browser remembers the
// choice.

import { h } from './dom.js';

const THEMES = { system: 'System', light: 'Light', dark: 'Dark' };

export function themeSwitch() {
  const select = h(
    'select.quiet',
    { 'aria-label': 'Theme' },
    Object.entries(THEMES).map(([value, name]) => h('option', { value }, name)),
  );
  const apply = () => {
    document.documentElement.dataset.theme = select.value;
  };
  const saved = localStorage.getItem('theme');
  if (Object.hasOwn(THEMES, saved)) select.value = saved;
  select.addEventListener('change', () => {
    localStorage.setItem('theme', select.value);
    apply();
  });
  apply();
  return select;
}
