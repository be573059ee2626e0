// A dialog in which the user types or selects a directory.

import {encodePath, getJson} from "../api/client.js";
import {icon, make, nameElement} from "./dom.js";
import {showForm} from "./form_dialog.js";
import {join, parent} from "../api/paths.js";

const PAGES_MAX = 5; // pages of entries that are scanned for subdirectories
const PAGE_ENTRIES = 10000;

async function listSubdirectories(path) {
  const found = [];
  let next = null;
  for (let page = 0; page < PAGES_MAX && (next || !page); page++) {
    const list = await getJson(`v1/dirs${encodePath(path)}?limit=${PAGE_ENTRIES}${next ? `&cursor=${encodeURIComponent(next)}` : ""}`);
    found.push(...list.entries.filter(entry => entry.type === "directory"));
    ({next} = list);
  }
  return [found, next === null ? "" : "Not all folders are listed. Type the path instead."];
}

/** Prompt for a directory, starting at `path`. An error thrown by `submit(path)` is shown in the dialog. */
export function askDirectory(title, button, path, submit) {
  let generation = 0;
  const field = make("input", {"aria-label": "Folder", value: path, required: true, autocomplete: "off", spellcheck: "false"});
  const list = make("ul", {class: "directories", "aria-label": "Subfolders"});
  const item = (target, symbol, ...text) => make("li", {},
    make("button", {type: "button", class: "quiet", onclick: () => show(target)}, icon(symbol), ...text));

  async function show(target) {
    const current = ++generation;
    field.value = target;
    const [found, note] = await listSubdirectories(target).catch(error => [[], `Could not list the folders: ${error.message}`]);
    if (current !== generation) return;
    const hadFocus = list.contains(document.activeElement), above = target === "/" ? null : item(parent(target), "up", "Parent folder");
    list.replaceChildren(...[above, ...found.map(entry => item(join(target, entry.name), "folder", nameElement(entry.name))),
      note ? make("li", {class: "soft"}, note) : null].filter(Boolean));
    if (hadFocus) list.querySelector("button")?.focus();
  }
  showForm(title, button, () => submit(field.value.replace(/(.)\/+$/, "$1")), field, list);
  field.focus();
  show(path);
}
