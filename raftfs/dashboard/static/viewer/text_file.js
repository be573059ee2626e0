// A text file that is edited: its text with plain line ends, and how to write it back as it was otherwise.

import {encodePath, Problem, request} from "../api/client.js";
import {forNewContents} from "../api/file_attributes.js";
import {decode, encode} from "./encodings.js";

/** Larger files are not edited in the browser. */
export const EDIT_BYTES_MAX = 1024 * 1024;

const ENDS = /\r\n|\r|\n/g;
const NO_TYPE = "application/octet-stream"; // what the server says of a file without a type

const isSame = (one, other) => one.length === other.length && one.every((byte, i) => byte === other[i]);

/** Return the number of equal items at the beginning of two lists; at their ends if `step` is -1. */
function common(one, other, step, most) {
  const from = step > 0 ? 0 : -1;
  let number = 0;
  while (number < most && one.at(from + step * number) === other.at(from + step * number)) number += 1;
  return number;
}

export class TextFile {
  #raw; // {text, encoding, mark}
  #headers; // content type and metadata, to be kept

  constructor(path, revision, raw, headers) {
    this.path = path;
    this.revision = revision;
    this.#raw = raw;
    this.#headers = headers;
  }

  /** Read a file. Throws Problem if it cannot be edited as text. */
  static async read(path) {
    const answer = await request("GET", `v1/files${encodePath(path)}`), {headers} = answer;
    if (Number(headers.get("Content-Length")) > EDIT_BYTES_MAX) throw new Problem("it is too large for the built-in editor");
    const bytes = new Uint8Array(await answer.arrayBuffer()), type = headers.get("Content-Type"), raw = decode(bytes, type);
    if (!raw) throw new Problem("it is not a text file");
    if (!isSame(encode(raw.text, raw), bytes)) throw new Problem("it contains text in another encoding, which would be lost on saving");
    const kept = forNewContents(headers);
    if (type !== NO_TYPE) kept.push(["Content-Type", type]);
    return new TextFile(path, Number(/\d+/.exec(headers.get("ETag"))), raw, Object.fromEntries(kept));
  }

  /** The text, with "\n" at the ends of its lines. */
  get text() { return this.#raw.text.replace(ENDS, "\n"); }

  /** Return an edited text with line ends as in the file: lines that have not changed keep theirs, and new ones get that of the
   *  first line. */
  #withEnds(text) {
    const ends = this.#raw.text.match(ENDS) ?? [], usual = ends[0] ?? "\n";
    if (ends.every(end => end === usual)) return text.replaceAll("\n", usual);
    const old = this.text.split("\n"), lines = text.split("\n"), most = Math.min(old.length, lines.length) - 1;
    const before = common(old, lines, 1, most), after = common(old, lines, -1, most - before);
    const endOf = i => i < before ? ends[i] : i >= lines.length - 1 - after ? ends[i + old.length - lines.length] : usual;
    return lines.map((line, i) => i < lines.length - 1 ? line + endOf(i) : line).join("");
  }

  /** Write it as UTF-8 from now on. */
  useUnicode() {
    this.#raw = {...this.#raw, encoding: "utf-8", mark: []};
    const type = this.#headers["Content-Type"];
    if (type) this.#headers["Content-Type"] = type.replace(/charset=[^;]+/i, "charset=utf-8");
  }

  /** Write an edited text. `condition`: {"If-Match": …} or the like; without it, the file must be as it was read. Throws
   *  Problem, with the status 412 or 404 if it is not. */
  async write(text, {path = this.path, condition = {"If-Match": `"r${this.revision}"`}} = {}) {
    const raw = {...this.#raw, text: this.#withEnds(text)};
    const options = {body: encode(raw.text, raw), headers: {...this.#headers, ...condition}};
    const entry = await (await request("PUT", `v1/files${encodePath(path)}`, options)).json();
    if (path === this.path) {
      this.#raw = raw;
      this.revision = entry.revision;
    }
    return entry;
  }
}
