// The encodings of text files: finding out which one it is, and writing text in the same one.

import {Problem} from "../api/client.js";

const WESTERN = "windows-1252"; // has a character for every byte
const MARKS = [["utf-8", [0xef, 0xbb, 0xbf]], ["utf-16le", [0xff, 0xfe]], ["utf-16be", [0xfe, 0xff]]]; // byte order marks

/** Return the text, without a character that is cut at the end; null if it is in another encoding. */
function read(bytes, encoding) {
  try { return new TextDecoder(encoding, {fatal: true}).decode(bytes, {stream: true}); } catch { return null; }
}

/** Return {text, encoding, mark} for the bytes of a text, or for the first part of them; null if they are no text. `type`: the
 *  content type, which may name the encoding. */
export function decode(bytes, type = "") {
  const marked = MARKS.find(([, mark]) => mark.every((byte, i) => bytes[i] === byte));
  const [, said] = /charset="?([^";]+)/i.exec(type) ?? [];
  for (const encoding of marked ? [marked[0]] : [said ?? "utf-8", "utf-8", WESTERN]) {
    const text = read(bytes, encoding);
    if (text !== null) return text.includes("\0") ? null : {text, encoding, mark: marked?.[1] ?? []};
  }
  return null;
}

function encodeBytes(text, encoding) {
  const letters = Array.from({length: 256}, (_, byte) => read(Uint8Array.of(byte), encoding)), bytes = [];
  for (const letter of text) {
    const byte = letters.indexOf(letter);
    if (byte < 0) throw new Problem(`“${letter}” cannot be represented in ${encoding}, the encoding of this file`, 0, "no_such_character");
    bytes.push(byte);
  }
  return Uint8Array.from(bytes);
}

function encodeUnits(text, isLittle) {
  const bytes = new DataView(new ArrayBuffer(text.length * 2));
  for (let i = 0; i < text.length; i++) bytes.setUint16(i * 2, text.charCodeAt(i), isLittle);
  return new Uint8Array(bytes.buffer);
}

/** Return the bytes of a text in an encoding, as `decode` found it. Throws Problem for a character that it does not have. */
export function encode(text, {encoding, mark}) {
  const name = new TextDecoder(encoding).encoding; // without the aliases
  const bytes = name === "utf-8" ? new TextEncoder().encode(text)
    : name.startsWith("utf-16") ? encodeUnits(text, name === "utf-16le") : encodeBytes(text, name);
  return Uint8Array.from([...mark, ...bytes]);
}
