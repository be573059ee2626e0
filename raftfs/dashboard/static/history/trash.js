// What was deleted from a directory and everywhere below it, the newest first. All of it can be downloaded and restored.

import {encodePath, read} from "../api/client.js";
import {pathLinks} from "../common/breadcrumbs.js";
import {icon, make, nameOf} from "../common/dom.js";
import {downloadLink} from "../files/download.js";
import {onEvent, watchBelow} from "../api/events.js";
import {bytes, entriesText, exactly, since} from "../common/format.js";
import {invite} from "../common/empty_state.js";
import {kindOf} from "../files/file_kinds.js";
import {attempt} from "../common/notifications.js";
import {parent} from "../api/paths.js";
import {pastLink} from "./point_in_time.js";
import {restoreDeleted} from "./restore.js";
import {home, may} from "../api/permissions.js";

const PAGE_ENTRIES = 100;
const READ_ENTRIES_MAX = 10_000; // on one page of the API
const REREAD_MS = 500;

let path = "/";
let next = null; // where the list goes on
let lines = new Map(); // by path and revision: {entry, box, element}
let turn = 0; // of several requests at the same time, the last one counts
let rereading = 0;

const title = make("h2", {id: "deleted-title", class: "place"});
const all = make("input", {type: "checkbox", "aria-label": "Select all", onchange: () => select(all.checked)});
const restoreButton = make("button", {class: "main", onclick: () => restore(chosen())});
const list = make("ul", {class: "versions deleted"});
const more = make("button", {onclick: () => attempt("Could not load more items", () => load(next))}, "Show more");
const nothing = invite("delete", "Trash is empty", "Items deleted from this folder or its subfolders appear here, and you can restore them.");

const addressOf = of => `#deleted${encodePath(of)}`;

const chosen = () => [...lines.values()].filter(({box}) => box?.checked).map(({entry}) => entry);

function showChosen() {
  const number = chosen().length;
  restoreButton.hidden = !number;
  restoreButton.textContent = `Restore ${entriesText(number)}`;
  all.hidden = !lines.size || !may("writer", path);
  all.checked = number > 0 && number === lines.size;
  all.indeterminate = number > 0 && number < lines.size;
}

function select(on) {
  for (const {box} of lines.values()) if (box) box.checked = on;
  showChosen();
}

async function restore(entries) {
  await restoreDeleted(entries);
  await show();
}

function line(entry) {
  const {name, type, size, ended_ms} = entry, isFile = type === "file", above = parent(entry.path), own = may("writer", entry.path);
  const box = own ? make("input", {type: "checkbox", "aria-label": `Select ${name}`, onchange: showChosen}) : null;
  const inside = {href: pastLink(entry.path, entry.at), title: "Browse this deleted folder"};
  const label = isFile ? make("b", {}, nameOf(name)) : make("a", inside, nameOf(name));
  const facts = make("span", {class: "soft"}, isFile ? `${bytes(size)}, ` : null,
    make("time", {datetime: new Date(ended_ms).toISOString(), title: exactly(ended_ms)}, since(ended_ms)),
    ...(above === path ? [] : [", from ", nameOf(above)]));
  return {entry, box, element: make("li", {}, box, icon(kindOf(entry)), make("div", {}, label, facts),
    make("a", {...downloadLink(entry.path, entry.at, type), class: "button", "aria-label": `Download ${name}`, title: "Download"},
      icon("download")),
    own ? make("button", {"aria-label": `Restore ${name}`, onclick: () => restore([entry])}, "Restore") : null)};
}

/** Show these entries. Lines that stay keep their mark and the focus. */
function draw(entries) {
  lines = new Map(entries.map(entry => {
    const key = JSON.stringify([entry.path, entry.at]);
    return [key, lines.get(key) ?? line(entry)];
  }));
  const elements = Array.from(lines.values(), ({element}) => element), wanted = new Set(elements);
  for (const element of [...list.children]) if (!wanted.has(element)) element.remove();
  for (const [i, element] of elements.entries()) if (list.children[i] !== element) list.insertBefore(element, list.children[i] ?? null);
  more.hidden = next === null;
  nothing.hidden = entries.length > 0 || next !== null;
  showChosen();
}

/** Read entries, the newest ones or those `before` a revision. Pages may be empty, as each looks at a part of the history. */
async function load(before = null) {
  const mine = ++turn, kept = before === null ? [] : Array.from(lines.values(), ({entry}) => entry), found = [];
  const limit = before === null ? Math.min(Math.max(lines.size, PAGE_ENTRIES), READ_ENTRIES_MAX) : PAGE_ENTRIES;
  for (let from = before; ;) {
    const page = await read(`v1/history${encodePath(path)}?removed&recursive&limit=${limit}${from === null ? "" : `&before=${from}`}`);
    if (mine !== turn) return;
    found.push(...page.versions);
    from = next = page.next;
    if (found.length || next === null) break;
  }
  draw([...kept, ...found]);
}

async function show() {
  if (!await attempt("Could not load the trash", () => load())) nothing.hidden = true;
}

export const deletedView = make("section", {class: "view"}, make("section", {class: "panel", "aria-labelledby": "deleted-title"},
  make("header", {}, all, title, make("span", {class: "space"}), restoreButton), list, nothing, make("footer", {}, more)));

/** Show a directory, named without its first slash. */
export function openDeleted(rest) {
  path = rest ? `/${rest}` : home();
  title.replaceChildren(...pathLinks(path, addressOf));
  lines.clear();
  list.replaceChildren();
  nothing.hidden = more.hidden = true;
  showChosen();
  watchBelow(path);
  show();
}

/** Let the list follow the events. */
export const followDeleted = () => onEvent(event => {
  const isNews = event.changes?.some(({change}) => change === "removed" || change === "created");
  if (isNews && !rereading && deletedView.checkVisibility()) rereading = setTimeout(() => { rereading = 0; show(); }, REREAD_MS);
});
