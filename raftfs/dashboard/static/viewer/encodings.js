// Detects the encoding of a text file, and encodes edited text in the same way.

import {ApiError} from "../api/client.js";

const FALLBACK_ENCODING = "windows-1252"; // maps every byte to a character
const BYTE_ORDER_MARKS = [["utf-8", [0xef, 0xbb, 0xbf]], ["utf-16le", [0xff, 0xfe]], ["utf-16be", [0xfe, 0xff]]];

/** Decode the bytes, ignoring a truncated last character. Return null if they are invalid in this encoding. */
function tryDecode(bytes, encoding) {
  try { return new TextDecoder(encoding, {fatal: true}).decode(bytes, {stream: true}); } catch { return null; }
}

/** Return {text, encoding, mark} for a text or a prefix of it, or null for binary data. `mark` is the byte order mark.
 *  The content `type` may name the encoding. */
export function decode(bytes, type = "") {
  const marked = BYTE_ORDER_MARKS.find(([, mark]) => mark.every((byte, i) => bytes[i] === byte));
  const [, declared] = /charset="?([^";]+)/i.exec(type) ?? [];
  for (const encoding of marked ? [marked[0]] : [declared ?? "utf-8", "utf-8", FALLBACK_ENCODING]) {
    const text = tryDecode(bytes, encoding);
    if (text !== null) return text.includes("\0") ? null : {text, encoding, mark: marked?.[1] ?? []};
  }
  return null;
}

function encodeSingleByte(text, encoding) {
  const letters = Array.from({length: 256}, (_, byte) => tryDecode(Uint8Array.of(byte), encoding)), bytes = [];
  for (const letter of text) {
    const byte = letters.indexOf(letter);
    if (byte < 0) throw new ApiError(`“${letter}” cannot be represented in ${encoding}, the encoding of this file`, 0, "no_such_character");
    bytes.push(byte);
  }
  return Uint8Array.from(bytes);
}

function encodeUtf16(text, isLittleEndian) {
  const bytes = new DataView(new ArrayBuffer(text.length * 2));
  for (let i = 0; i < text.length; i++) bytes.setUint16(i * 2, text.charCodeAt(i), isLittleEndian);
  return new Uint8Array(bytes.buffer);
}

/** Encode text in the encoding that `decode` detected. Throws ApiError for a character that it cannot represent. */
export function encode(text, {encoding, mark}) {
  const name = new TextDecoder(encoding).encoding; // the canonical name
  const bytes = name === "utf-8" ? new TextEncoder().encode(text)
    : name.startsWith("utf-16") ? encodeUtf16(text, name === "utf-16le") : encodeSingleByte(text, name);
  return Uint8Array.from([...mark, ...bytes]);
}
