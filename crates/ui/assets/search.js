// Reads the text of the search field.

import { fromText } from './keyname.js';

// Returns the `prefix` with which a key must begin, and the `parts` that it must contain after that. A star separates the
// parts. A text has a prefix if it begins with a slash, as most keys do, or with ^.
export function readSearch(text) {
  const parts = text.replace(/^\^/, '').split('*').map(fromText);
  const prefix = /^[/^]/.test(text) ? parts.shift() : '';
  return { prefix, parts: parts.filter(Boolean) };
}
