// The inputs for a value: a text, or a file instead.
// @ts-check

import { fill, h } from './dom.js';
import { number } from './format.js';
import { fromBytes, fromUtf8 } from './keyname.js';
import { field, note, secretNote } from './widgets.js';

// In base64, a larger file would exceed the limit of a request.
const FILE_MAX = 11 << 20;
const BYTE_ORDER_MARK = '\ufeff';

/** JSON without the white space outside its strings. @param {string} json */
const oneLine = (json) => json.replace(/("(?:[^"\\]|\\.)*")|\s+/g, '$1');

/** @param {string} text */
function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * `source` is null for a value that cannot be edited as text. While `reader` hides the value, the
 * text is kept but not shown.
 * @param {import('./reader.js').Reader} reader
 * @param {{ source: string | null, kind: string, content?: string }} value
 * @param {AbortSignal} signal
 */
export function valueEditor(reader, value, signal) {
  const { source, kind, content = '' } = value;
  const mark = source?.startsWith(BYTE_ORDER_MARK) ? BYTE_ORDER_MARK : '';
  const body = source?.slice(mark.length) ?? '';
  // JSON on one line is edited indented, and saved on one line again.
  const isIndented = kind === 'json' && content !== body && oneLine(content) === body;
  // A text area turns every line ending into a line feed. Endings that are all CRLF are put back;
  // mixed ones would be lost.
  const isCrlf = body.includes('\r\n') && !/\r(?!\n)|(?<!\r)\n/.test(body);
  const isEditable = source !== null && (isCrlf || !body.includes('\r'));
  const area = h('textarea', { spellcheck: 'false' });
  area.value = isIndented ? content : body;
  const original = area.value;
  const file = h('input', {
    type: 'file',
    required: !isEditable,
    onchange: () => {
      area.disabled = file.files.length > 0;
    },
  });

  const hint = h('p.hint', { role: 'status' });
  function explain() {
    if (kind === 'json' && !isJson(area.value))
      fill(hint, 'This is not valid JSON. It is saved as you see it, with all its lines.');
    else fill(hint, isIndented && 'Indented for editing. It is saved on one line, as it was.');
  }
  area.addEventListener('input', explain);
  explain();

  const textField = h('div');
  function draw() {
    const hidden = reader.hides(value) && secretNote(value, () => reader.reveal());
    // The dialog may have locked the text while it was shown.
    area.readOnly = false;
    fill(textField, hidden || [field('Value', area), hint]);
  }
  reader.addEventListener('change', draw, { signal });
  draw();

  function text() {
    if (isIndented && isJson(area.value)) return oneLine(area.value);
    return isCrlf ? area.value.replaceAll('\n', '\r\n') : area.value;
  }
  // Returns the bytes in base64.
  async function read() {
    const [chosen] = file.files;
    if (!chosen) return btoa(fromUtf8(mark + text()));
    if (chosen.size > FILE_MAX)
      throw new Error(
        `The file has ${number(chosen.size)} bytes, but a value can have at most ${number(FILE_MAX)} here.`,
      );
    return btoa(fromBytes(new Uint8Array(await chosen.arrayBuffer())));
  }
  const elements = isEditable
    ? [textField, field('Or take the value from a file', file)]
    : [
        note(
          'plain',
          'This value is binary, large or has mixed line endings. Download it, change the file, and choose it here.',
        ),
        field('File', file),
      ];
  const hasFile = () => file.files.length > 0;
  const hasEdit = () => area.value !== original || hasFile();
  const focus = () => (isEditable ? area : file).focus();
  return { elements, isEditable, read, hasFile, hasEdit, focus };
}
