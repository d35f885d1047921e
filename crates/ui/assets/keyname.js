// Converts keys. The page holds a key as a string with one character for each byte, which sorts and
// slices as etcd's keys do.

const UTF8_CHARACTER =
  /[\xc2-\xdf][\x80-\xbf]|\xe0[\xa0-\xbf][\x80-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]{2}|\xed[\x80-\x9f][\x80-\xbf]|\xf0[\x90-\xbf][\x80-\xbf]{2}|[\xf1-\xf3][\x80-\xbf]{3}|\xf4[\x80-\x8f][\x80-\xbf]{2}/;
const CHARACTER_OR_BYTE = new RegExp(`(${UTF8_CHARACTER.source}|[^\\x80-\\xff])|.`, 'gs');
const ESCAPED = { '\\': '\\', a: '\x07', b: '\b', f: '\f', n: '\n', r: '\r', t: '\t', v: '\v' };

const hex = (character, digits) => character.codePointAt(0).toString(16).padStart(digits, '0');

export function fromBytes(array) {
  let bytes = '';
  for (let at = 0; at < array.length; at += 8192)
    bytes += String.fromCharCode(...array.subarray(at, at + 8192));
  return bytes;
}

const toBytes = (key) => Uint8Array.from(key, (byte) => byte.charCodeAt(0));

export const fromUtf8 = (text) => fromBytes(new TextEncoder().encode(text));

// The key that a user has typed, with the escapes that `toText` writes. Any other backslash stands
// for itself.
export function fromText(text) {
  return fromUtf8(text).replace(
    /\\(?:x([\da-fA-F]{2})|u([\da-fA-F]{4})|U(00(?:0[\da-fA-F]|10)[\da-fA-F]{4})|([\\abfnrtv]))/g,
    (_, byte, short, long, letter) => {
      if (letter) return ESCAPED[letter];
      return byte
        ? String.fromCharCode(parseInt(byte, 16))
        : fromUtf8(String.fromCodePoint(parseInt(short ?? long, 16)));
    },
  );
}

function escapeCharacter(character) {
  const letter = Object.keys(ESCAPED).find((name) => ESCAPED[name] === character);
  if (letter) return `\\${letter}`;
  if (character < '\x80') return `\\x${hex(character, 2)}`;
  return character.length === 1 ? `\\u${hex(character, 4)}` : `\\U${hex(character, 8)}`;
}

// Escapes what a reader could not see in a key's text: spaces at its ends, and all other blank or
// unprintable characters. `display` in wire.rs does the same.
export const showBlanks = (text) =>
  text
    .replace(/(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/gu, escapeCharacter)
    .replace(/ +/g, (spaces, at, all) =>
      at === 0 || at + spaces.length === all.length ? '\\x20'.repeat(spaces.length) : spaces,
    );

// The key as text, with escapes for backslashes, for bytes that are not UTF-8, and for what
// `showBlanks` escapes.
export function toText(key) {
  const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
  const text = key.replace(CHARACTER_OR_BYTE, (bytes, valid) => {
    if (!valid) return `\\x${hex(bytes, 2)}`;
    if (bytes.length === 1) return bytes === '\\' ? '\\\\' : bytes;
    return decoder.decode(toBytes(bytes));
  });
  return showBlanks(text);
}

// The folders that contain a key or folder, from the outermost, without the root.
export const ancestors = (key) =>
  [...key.slice(0, -1).matchAll(/\//g)].map(({ index }) => key.slice(0, index + 1));

// The address of a key (`kind` is `key`) or of a folder (`folder`).
export const link = (kind, key) =>
  `#/keys?${kind}=${key.replace(/[^\w/.:~-]/g, (byte) => `%${hex(byte, 2)}`)}`;

// The opposite of `link`, for the part after the question mark. Anything else is the root folder.
export function readLink(query) {
  const [, kind = 'folder', key = ''] = /^(key|folder)=(.*)$/s.exec(query) ?? [];
  return {
    kind,
    key: fromUtf8(key).replace(/%([\da-f]{2})/gi, (_, byte) =>
      String.fromCharCode(parseInt(byte, 16)),
    ),
  };
}

// A name under which a browser can save the key's value or the folder's export.
// Its 50 characters stay below the 255 bytes that file systems allow.
export function fileName(key, fallback) {
  const text = new TextDecoder().decode(toBytes(key));
  const name = text.replace(/[^\p{L}\p{M}\p{N}_.-]+/gu, '-').replace(/^[-.]+|-+$/g, '');
  return [...name].slice(-50).join('') || fallback;
}
