// Writes numbers, sizes and durations for people to read.

const GROUPED = new Intl.NumberFormat('en');

export const number = (value) => GROUPED.format(value);

export const plural = (count, noun) => `${number(count)} ${noun}${Number(count) === 1 ? '' : 's'}`;

// Rounds down, as the doctor does.
export const percent = (share) =>
  share > 0 && share < 0.001 ? 'under 0.1 %' : `${(Math.floor(share * 1000) / 10).toFixed(1)} %`;

// A size as etcdctl writes it: in powers of 1000, with one decimal below 10.
export function bytes(count) {
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB', 'EB'];
  let [value, unit] = [Number(count), 0];
  for (; value >= 1000 && unit < units.length - 1; unit += 1) value /= 1000;
  const rounded = Math.round(value * 10) / 10;
  return `${rounded.toFixed(unit > 0 && rounded < 10 ? 1 : 0)} ${units[unit]}`;
}

// The duration of a request, or the sum of several.
export function latency(seconds) {
  if (seconds >= 1) return `${seconds.toFixed(2)} s`;
  if (seconds >= 0.001) return `${(seconds * 1e3).toFixed(seconds < 0.1 ? 1 : 0)} ms`;
  return `${Math.round(seconds * 1e6)} µs`;
}

// A longer time in its two largest units, such as `3 h 20 min`.
export function duration(seconds) {
  const whole = Math.max(0, Math.round(seconds));
  const parts = [
    [Math.floor(whole / 86400), 'd'],
    [Math.floor(whole / 3600) % 24, 'h'],
    [Math.floor(whole / 60) % 60, 'min'],
    [whole % 60, 's'],
  ];
  const first = parts.findIndex(([count]) => count > 0);
  if (first < 0) return '0 s';
  return parts
    .slice(first, first + 2)
    .filter(([count]) => count > 0)
    .map(([count, unit]) => `${number(count)} ${unit}`)
    .join(' ');
}

// A time in milliseconds since 1970, with its day.
export const moment = (time) =>
  new Date(time).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'medium' });

// Spells out control characters and the marks that reorder text, which would otherwise hide or
// disguise a part of it.
export function visible(text) {
  const hidden = /[^\P{Cc}\t\n]|\p{Bidi_Control}/gu;
  return text.replace(hidden, (mark) =>
    mark === '\r' ? '\\r' : `\\u${mark.codePointAt(0).toString(16).padStart(4, '0')}`,
  );
}

export const memberName = (member) => visible(member.name) || member.id;
