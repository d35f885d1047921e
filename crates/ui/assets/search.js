// Reads the texts of the search fields.

import { fromText } from './keyname.js';

const split = (text) => text.split('*').map(fromText);

// Returns the `prefix` with which a key must begin, the `parts` that it must contain after that,
// and the `valueParts` that its value must contain. A star separates the parts. A name has a prefix
// if it begins with a slash, as most keys do, or with ^.
export function readSearch(name, value) {
  const parts = split(name.replace(/^\^/, ''));
  const prefix = /^[/^]/.test(name) ? parts.shift() : '';
  return { prefix, parts: parts.filter(Boolean), valueParts: split(value).filter(Boolean) };
}
