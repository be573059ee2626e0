// The text editor. Saving replaces only the version that was read, so concurrent changes are never lost.

import {askChoice} from "../common/choice_dialog.js";
import {make} from "../common/dom.js";
import {describeEncoding} from "./encodings.js";
import {formatTime} from "../common/format.js";
import {statEntry} from "../files/listing.js";
import {notify} from "../common/notifications.js";
import {baseName, pathWithSuffix} from "../api/paths.js";
import {creationStepWithParents, replacementStep, undoOf} from "../history/undo_steps.js";
import {TextFile} from "./text_file.js";

const DOWNLOAD_START_MS = 60000;
const CONFLICT_CODES = ["precondition_failed", "already_exists"];

export class Editor {
  #file;
  #saved; // the text as last read or saved
  #field;
  #saving = null;

  constructor(file, changed) {
    this.#file = file;
    this.#field = make("textarea", {class: "editor", "aria-label": `Contents of ${baseName(file.path)}`, spellcheck: "false", oninput: changed});
    this.#field.value = this.#saved = file.text;
  }

  /** Open a file for editing, in the given `encoding` or else the declared one. Return null if the user rejects its
   *  conversion to Unicode. `changed` is called when the user types. Throws ApiError. */
  static async open(path, encoding, changed) {
    const file = await TextFile.read(path, encoding);
    if (!file.format.encoding.startsWith("utf-")) {
      const problem = `${baseName(path)} is encoded in ${describeEncoding(file.format)}, but the editor saves only Unicode.`;
      if (!await askChoice("Convert to UTF-8?", problem, [["yes", "Edit as UTF-8"], ["", "Cancel"]])) return null;
      file.useUnicode();
    }
    return new Editor(file, changed);
  }

  /** The encoding in which the text is saved, as `decode` describes it. */
  get format() { return this.#file.format; }

  get element() { return this.#field; }

  get revision() { return this.#file.revision; }

  /** The promise of the save in progress, or null. */
  get saving() { return this.#saving; }

  get isChanged() { return this.#field.value !== this.#saved; }

  /** Save to another path from now on, because the file was renamed or moved. */
  follow(path) { this.#file.path = path; }

  /** Save the text. Return the written entry, which may have another path, or null if nothing was saved. */
  save() {
    this.#saving ??= this.#save(this.#field.value).finally(() => {
      this.#saving = null;
      this.#restoreCaret();
    });
    return this.#saving;
  }

  /** After a click in a dialog, Chromium gives the focus back without the caret, and ignores all typing. */
  #restoreCaret() {
    if (document.activeElement !== this.#field) return;
    this.#field.blur();
    this.#field.focus();
  }

  async #save(text) {
    const {path} = this.#file;
    let entry;
    try {
      entry = await this.#write(text);
    } catch (error) {
      await this.#offerDownload(text, error);
      return null;
    }
    if (!entry) return null;
    this.#saved = text;
    const step = await (entry.isCreated ? creationStepWithParents : replacementStep)(entry.path, entry.revision);
    notify(entry.path === path ? `Saved ${baseName(path)}` : `Saved as ${baseName(entry.path)}`, {undo: undoOf([step])});
    return entry;
  }

  /** Write the text. Ask the user how to proceed after a conflict. */
  async #write(text, options = {}) {
    try {
      return await this.#file.write(text, options);
    } catch (error) {
      if (error.code === "not_found" && !options.condition?.["If-None-Match"]) return this.#resolveConflict(text, null);
      if (!CONFLICT_CODES.includes(error.code)) throw error;
      return this.#resolveConflict(text, await statEntry(this.#file.path).catch(() => null));
    }
  }

  /** The text must never be stuck in the editor, whether the cause is a permission, a quota or an outage. */
  async #offerDownload(text, {message}) {
    const name = baseName(this.#file.path);
    if (!await askChoice(`Could not save ${name}`, message, [["yes", "Download my text"], ["", "Continue editing"]])) return;
    const href = URL.createObjectURL(new Blob([this.#file.toBytes(text)]));
    make("a", {href, download: name}).click();
    setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_START_MS);
  }

  /** Ask how to proceed after another client changed or deleted the file. `theirs` is the current entry, or null. */
  async #resolveConflict(text, theirs) {
    const {path} = this.#file, name = baseName(path), keepEditing = ["", "Continue editing"];
    if (!theirs) {
      const recreate = await askChoice(`${name} no longer exists`, "The file was deleted, moved or renamed after you opened it.",
        [["yes", "Recreate file"], keepEditing]);
      return recreate ? this.#write(text, {condition: {"If-None-Match": "*"}}) : null;
    }
    const choice = await askChoice(`${name} changed while you were editing`,
      `Another version was saved ${formatTime(theirs.modified_ms)}, after you opened the file. If you overwrite that version, it remains in the file's history.`,
      [["both", "Keep both"], ["replace", "Overwrite"], keepEditing]);
    if (choice === "replace") return this.#write(text, {condition: {"If-Match": `"r${theirs.revision}"`}});
    return choice ? this.#writeConflictCopy(text) : null;
  }

  async #writeConflictCopy(text) {
    for (let number = 1; ; number++) {
      try {
        return await this.#file.write(text, {path: pathWithSuffix(this.#file.path, "file", "mine", number), condition: {"If-None-Match": "*"}});
      } catch (error) {
        if (!CONFLICT_CODES.includes(error.code)) throw error;
      }
    }
  }
}
