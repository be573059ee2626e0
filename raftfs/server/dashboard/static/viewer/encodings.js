// Decodes a text file in the encoding that it declares, and encodes edited text. Nothing is guessed.

/** The encodings that the user can choose, with the scripts that they are used for. */
export const ENCODINGS = {
  "UTF-8": "Unicode", "UTF-16LE": "Unicode", "UTF-16BE": "Unicode",
  "windows-1252": "Western", "ISO-8859-15": "Western", "macintosh": "Western",
  "windows-1250": "Central European", "ISO-8859-2": "Central European", "windows-1257": "Baltic",
  "windows-1251": "Cyrillic", "KOI8-R": "Cyrillic", "KOI8-U": "Cyrillic", "IBM866": "Cyrillic",
  "windows-1253": "Greek", "windows-1254": "Turkish", "windows-1255": "Hebrew", "windows-1256": "Arabic",
  "windows-874": "Thai", "windows-1258": "Vietnamese", "Shift_JIS": "Japanese", "EUC-JP": "Japanese", "EUC-KR": "Korean",
  "GBK": "Simplified Chinese", "Big5": "Traditional Chinese",
};

const BYTE_ORDER_MARKS = [["utf-8", [0xef, 0xbb, 0xbf]], ["utf-16le", [0xff, 0xfe]], ["utf-16be", [0xfe, 0xff]]];

export const bytesEqual = (one, other) => one.length === other.length && one.every((byte, i) => byte === other[i]);

export const describeEncoding = ({encoding, mark}) =>
  `${Object.keys(ENCODINGS).find(name => name.toLowerCase() === encoding) ?? encoding}${mark.length ? " with BOM" : ""}`;

/** Return the canonical name of the encoding that a content type names, or "" if there is no such encoding. */
function declaredEncoding(type) {
  try { return new TextDecoder(/charset="?([^";]+)/i.exec(type)[1]).encoding; } catch { return ""; }
}

/** Return {text, encoding, mark, isLossy}, or null for binary data. The encoding is the given one, or else that of the
 *  byte order mark (`mark`), the one that the content `type` names, or UTF-8. `isLossy` means that invalid bytes were
 *  replaced. If the bytes are a prefix of the file (`isPartial`), the last character may be cut. */
export function decode(bytes, type, {encoding: chosen = "", isPartial = false} = {}) {
  const [marked, mark = []] = BYTE_ORDER_MARKS.find(([name, start]) => (!chosen || chosen === name) && start.every((byte, i) => bytes[i] === byte)) ?? [];
  const encoding = chosen || marked || declaredEncoding(type) || "utf-8";
  const read = fatal => new TextDecoder(encoding, {fatal, ignoreBOM: true}).decode(bytes.subarray(mark.length), {stream: isPartial});
  const text = read(false);
  let isLossy = false;
  try { read(true); } catch { isLossy = true; }
  return text.includes("\0") ? null : {text, encoding, mark, isLossy};
}

function encodeUtf16(text, isLittleEndian) {
  const bytes = new DataView(new ArrayBuffer(text.length * 2));
  for (let i = 0; i < text.length; i++) bytes.setUint16(i * 2, text.charCodeAt(i), isLittleEndian);
  return new Uint8Array(bytes.buffer);
}

/** Encode text in a Unicode encoding that `decode` returned. Browsers can encode no other. */
export function encode(text, {encoding, mark}) {
  const bytes = encoding === "utf-8" ? new TextEncoder().encode(text) : encodeUtf16(text.toWellFormed(), encoding === "utf-16le");
  return Uint8Array.from([...mark, ...bytes]);
}
