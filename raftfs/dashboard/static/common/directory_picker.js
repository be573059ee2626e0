// A dialog that asks for a directory, which the user types or selects.

import {encodePath, read} from "../api/client.js";
import {icon, make, nameOf} from "./dom.js";
import {askForm} from "./form_dialog.js";
import {join, parent} from "../api/paths.js";

const PAGES_MAX = 5; // pages of entries that are searched for directories
const PAGE_ENTRIES = 10000;

async function directoriesIn(path) {
  const found = [];
  let next = null;
  for (let page = 0; page < PAGES_MAX && (next || !page); page++) {
    const list = await read(`v1/dirs${encodePath(path)}?limit=${PAGE_ENTRIES}${next ? `&cursor=${encodeURIComponent(next)}` : ""}`);
    found.push(...list.entries.filter(entry => entry.type === "directory"));
    ({next} = list);
  }
  return [found, next !== null];
}

/** Ask for a directory, beginning at `path`. `take(path)` may throw an error, which is shown. */
export function askDirectory(title, button, path, take) {
  let turn = 0;
  const field = make("input", {"aria-label": "Folder", value: path, required: true, autocomplete: "off", spellcheck: "false"});
  const list = make("ul", {class: "directories", "aria-label": "Subfolders"});
  const item = (target, symbol, ...text) => make("li", {},
    make("button", {type: "button", class: "quiet", onclick: () => show(target)}, icon(symbol), ...text));

  async function show(target) {
    const mine = ++turn;
    field.value = target;
    const [found, more] = await directoriesIn(target).catch(() => [[], false]); // errors are shown when the directory is taken
    if (mine !== turn) return;
    const held = list.contains(document.activeElement), above = target === "/" ? null : item(parent(target), "up", "Parent folder");
    list.replaceChildren(...[above, ...found.map(entry => item(join(target, entry.name), "folder", nameOf(entry.name))),
      more ? make("li", {class: "soft"}, "Not all folders are listed. Type the path instead.") : null].filter(Boolean));
    if (held) list.querySelector("button")?.focus();
  }
  askForm(title, button, () => take(field.value.replace(/(.)\/+$/, "$1")), field, list);
  field.focus();
  show(path);
}
