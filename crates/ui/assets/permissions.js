// The words for a role's permissions.

import { h } from './dom.js';
import { badge, mono } from './widgets.js';

export const ACCESS = { read: 'Read', write: 'Write', readwrite: 'Read, write' };
const TONES = { read: 'plain', write: 'warn', readwrite: 'accent' };

export const accessBadge = ({ access }) => badge(ACCESS[access], TONES[access]);

export function scope({ scope: kind, text, end }) {
  const word = (words) => h('span.muted', null, words);
  if (kind === 'all') return 'all keys';
  if (kind === 'range') return [word('from '), mono(text), word(' until '), mono(end.text)];
  return [word({ key: 'key ', prefix: 'prefix ', from: 'all from ' }[kind]), mono(text)];
}
