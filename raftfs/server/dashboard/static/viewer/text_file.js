// A text file being edited. Exposes the text with "\n" line endings, and saves it in its original format.

import {encodePath, ApiError, request} from "../api/client.js";
import {metadataAfterEdit} from "../api/file_attributes.js";
import {diffLines} from "../history/line_diff.js";
import {decode, describeEncoding, encode} from "./encodings.js";

export const EDIT_BYTES_MAX = 1024 * 1024;

const LINE_ENDINGS = /\r\n|\r|\n/g;
const DEFAULT_CONTENT_TYPE = "application/octet-stream"; // the server's default for a file without a content type

/** Return a content type whose charset, if it has one, is this encoding. */
const withCharset = (type, encoding) => type.replace(/charset=[^;]+/i, `charset=${encoding}`);

export class TextFile {
  #raw; // the result of `decode`
  #headers; // the content type and metadata to preserve

  constructor(path, revision, raw, headers) {
    this.path = path;
    this.revision = revision;
    this.#raw = raw;
    this.#headers = headers;
  }

  /** Read a file, in the given `encoding` or else the detected one. Throws ApiError if it cannot be edited as text. */
  static async read(path, encoding) {
    const response = await request("GET", `v1/files${encodePath(path)}`), {headers} = response;
    if (Number(headers.get("Content-Length")) > EDIT_BYTES_MAX) throw new ApiError("it is too large for the built-in editor");
    const bytes = new Uint8Array(await response.arrayBuffer()), type = headers.get("Content-Type"), raw = decode(bytes, type, {encoding});
    if (!raw) throw new ApiError("it is not a text file");
    if (raw.isLossy) throw new ApiError(`it is not valid ${describeEncoding(raw)}; choose another encoding`);
    const preserved = metadataAfterEdit(headers);
    if (type !== DEFAULT_CONTENT_TYPE) preserved.push(["Content-Type", encoding ? withCharset(type, raw.encoding) : type]);
    return new TextFile(path, Number(/\d+/.exec(headers.get("ETag"))), raw, Object.fromEntries(preserved));
  }

  get format() { return this.#raw; }

  get text() { return this.#raw.text.replace(LINE_ENDINGS, "\n"); }

  /** Restore the file's line endings. Existing lines keep theirs, and new lines get the ending of the first line. */
  #withLineEndings(text) {
    const ends = this.#raw.text.match(LINE_ENDINGS) ?? [], usual = ends[0] ?? "\n";
    if (ends.every(end => end === usual)) return text.replaceAll("\n", usual);
    const lines = text.split("\n");
    const newEnds = [];
    let old = 0;
    let replacedEnds = []; // an edited line is removed, and then added
    for (const step of diffLines(this.text.split("\n"), lines).script) {
      if (step === "-") replacedEnds.push(ends[old++]);
      else if (step === "+") newEnds.push(replacedEnds.shift());
      else {
        newEnds.push(ends[old++]);
        replacedEnds = [];
      }
    }
    return lines.map((line, i) => i < lines.length - 1 ? line + (newEnds[i] ?? usual) : line).join("");
  }

  /** Return the bytes that saving the text would write. */
  toBytes(text) { return encode(this.#withLineEndings(text), this.#raw); }

  /** Save as UTF-8 from now on. */
  useUnicode() {
    this.#raw = {...this.#raw, encoding: "utf-8", mark: []};
    const type = this.#headers["Content-Type"];
    if (type) this.#headers["Content-Type"] = withCharset(type, "utf-8");
  }

  /** Write the edited text. `condition` holds precondition headers, and by default requires an unchanged file. Throws
   *  ApiError, with status 412 or 404 if the precondition fails. */
  async write(text, {path = this.path, condition = {"If-Match": `"r${this.revision}"`}} = {}) {
    const raw = {...this.#raw, text: this.#withLineEndings(text)};
    // In place: programs that have the file open through a mount see the edit, instead of keeping the replaced file.
    const headers = {...this.#headers, ...condition, "Raftfs-In-Place": "true"};
    const options = {body: encode(raw.text, raw), headers};
    const query = "If-None-Match" in condition ? "?parents" : ""; // its folder may be gone too
    const response = await request("PUT", `v1/files${encodePath(path)}${query}`, options);
    const entry = {...await response.json(), isCreated: response.status === 201};
    if (path === this.path) {
      this.#raw = raw;
      this.revision = entry.revision;
    }
    return entry;
  }
}
