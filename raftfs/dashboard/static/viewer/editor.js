// A field in which a text file is edited. A save replaces only the version that was read, so nobody's change is lost.

import {choose} from "../common/choice_dialog.js";
import {make} from "../common/dom.js";
import {moment} from "../common/format.js";
import {look} from "../files/listing.js";
import {notify} from "../common/notifications.js";
import {nameIn} from "../api/paths.js";
import {restore} from "../history/restore.js";
import {TextFile} from "./text_file.js";

const TAKEN = ["precondition_failed", "already_exists"];

/** Return names beside a path: "/plan (mine).txt", "/plan (mine 2).txt" and so on. */
function beside(path, number) {
  const dot = path.lastIndexOf("."), end = dot > path.lastIndexOf("/") + 1 ? dot : path.length;
  return `${path.slice(0, end)} (mine${number > 1 ? ` ${number}` : ""})${path.slice(end)}`;
}

export class Editor {
  #file;
  #saved; // the text as it is in the store
  #field;
  #saving = null;

  constructor(file, changed) {
    this.#file = file;
    this.#field = make("textarea", {class: "editor", "aria-label": `Contents of ${nameIn(file.path)}`, spellcheck: "false", oninput: changed});
    this.#field.value = this.#saved = file.text;
  }

  /** Read a file to edit it. `changed` is called when the user types. Throws Problem. */
  static open = async (path, changed) => new Editor(await TextFile.read(path), changed);

  get element() { return this.#field; }

  get revision() { return this.#file.revision; }

  /** A promise while the text is being saved. */
  get saving() { return this.#saving; }

  get isChanged() { return this.#field.value !== this.#saved; }

  /** Save to another path from now on, as the file was renamed or moved. */
  follow(path) { this.#file.path = path; }

  /** Save the text. Return the entry that has it now, which may have another path; null if it is not saved. */
  save() {
    this.#saving ??= this.#save(this.#field.value).finally(() => { this.#saving = null; });
    return this.#saving;
  }

  async #save(text) {
    const {path, revision: before} = this.#file;
    let entry;
    try {
      entry = await this.#write(text);
    } catch (error) {
      notify(`Could not save ${nameIn(path)}: ${error.message}`, {bad: true});
      return null;
    }
    if (!entry) return null;
    this.#saved = text;
    const undo = () => restore({path, type: "file", at: before}, {known: [entry.revision], isUndo: true});
    notify(entry.path === path ? `Saved ${nameIn(path)}` : `Saved as ${nameIn(entry.path)}`, entry.path === path ? {undo} : {});
    return entry;
  }

  /** Write the text, and ask the user where it cannot be written as it is. */
  async #write(text, options = {}) {
    try {
      return await this.#file.write(text, options);
    } catch (error) {
      if (error.code === "no_such_character") return this.#asUnicode(text, options, error);
      if (error.code === "not_found") return this.#settle(text, null);
      if (!TAKEN.includes(error.code)) throw error;
      return this.#settle(text, await look(this.#file.path).catch(() => null));
    }
  }

  async #asUnicode(text, options, {message}) {
    const answer = await choose("Save as UTF-8?", `${message}. UTF-8 supports all characters.`, [["yes", "Save as UTF-8"], ["", "Continue editing"]]);
    if (!answer) return null;
    this.#file.useUnicode();
    return this.#write(text, options);
  }

  /** Ask what to do, as another client has changed or removed the file. `theirs`: what is at its path now. */
  async #settle(text, theirs) {
    const {path} = this.#file, name = nameIn(path), rest = ["", "Continue editing"];
    if (!theirs) {
      const again = await choose(`${name} no longer exists`, "The file was deleted, moved or renamed after you opened it.",
        [["yes", "Recreate file"], rest]);
      return again ? this.#write(text, {condition: {"If-None-Match": "*"}}) : null;
    }
    const answer = await choose(`${name} changed while you were editing`,
      `Another version was saved ${moment(theirs.modified_ms)}, after you opened the file. If you overwrite that version, it remains in the file's history.`,
      [["both", "Keep both"], ["replace", "Overwrite"], rest]);
    if (answer === "replace") return this.#write(text, {condition: {"If-Match": `"r${theirs.revision}"`}});
    return answer ? this.#writeBeside(text) : null;
  }

  async #writeBeside(text) {
    for (let number = 1; ; number++) {
      try {
        return await this.#file.write(text, {path: beside(this.#file.path, number), condition: {"If-None-Match": "*"}});
      } catch (error) {
        if (!TAKEN.includes(error.code)) throw error;
      }
    }
  }
}
