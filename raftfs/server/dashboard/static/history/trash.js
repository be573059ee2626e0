// The trash view: entries deleted from a directory or its subdirectories, newest first, to download or restore.

import {encodePath, getJson} from "../api/client.js";
import {byAuthor} from "../common/authors.js";
import {pathLinks} from "../common/breadcrumbs.js";
import {make, nameElement} from "../common/dom.js";
import {downloadLink} from "../files/download.js";
import {onEvent, watchBelow} from "../api/events.js";
import {formatBytes, formatItemCount, formatFullTime, formatTimeAgo} from "../common/format.js";
import {emptyState} from "../common/empty_state.js";
import {fileIcon} from "../files/file_kinds.js";
import {tryOrNotify} from "../common/notifications.js";
import {parent} from "../api/paths.js";
import {pointInTimeUrl} from "./point_in_time.js";
import {restoreDeleted} from "./restore.js";
import {homeDirectory, hasRole} from "../api/permissions.js";
import {versionNameButton} from "./version_dialog.js";

const PAGE_ENTRIES = 100;
const READ_ENTRIES_MAX = 10_000; // the API's page size limit
const RELOAD_DELAY_MS = 500;

let path = "/";
let cursor = null; // the cursor of the next page
let rows = new Map(); // by path and revision: {entry, box, element}
let generation = 0; // only the latest of several concurrent requests counts
let reloadTimer = 0;

const title = make("h2", {id: "deleted-title", class: "place"});
const selectAllBox = make("input", {type: "checkbox", "aria-label": "Select all", onchange: () => selectAll(selectAllBox.checked)});
const restoreButton = make("button", {class: "main", onclick: () => restore(selectedEntries())});
const list = make("ul", {class: "versions deleted"});
const prunedNotices = make("div", {class: "pruned-notices warn", role: "status"});
const moreButton = make("button", {onclick: () => tryOrNotify("Could not load more items", () => load(cursor))}, "Show more");
const emptyMessage = emptyState("delete", "Trash is empty", "Items deleted from this folder or its subfolders appear here, and you can restore them.");

const trashUrl = of => `#deleted${encodePath(of)}`;

const selectedEntries = () => [...rows.values()].filter(({box}) => box?.checked).map(({entry}) => entry);

function showSelection() {
  const number = selectedEntries().length;
  restoreButton.hidden = !number;
  restoreButton.textContent = `Restore ${formatItemCount(number)}`;
  selectAllBox.hidden = !rows.size || !hasRole("writer", path);
  selectAllBox.checked = number > 0 && number === rows.size;
  selectAllBox.indeterminate = number > 0 && number < rows.size;
}

function selectAll(on) {
  for (const {box} of rows.values()) if (box) box.checked = on;
  showSelection();
}

async function restore(entries) {
  await restoreDeleted(entries);
  await reload();
}

function makeRow(entry) {
  const {name, type, size, ended_ms} = entry, isFile = type === "file", directory = parent(entry.path), isWritable = hasRole("writer", entry.path);
  const box = isWritable ? make("input", {type: "checkbox", "aria-label": `Select ${name}`, onchange: showSelection}) : null;
  const inside = {href: pointInTimeUrl(entry.path, entry.at), title: "Browse this deleted folder"};
  const label = isFile ? versionNameButton(entry) : make("a", inside, nameElement(name));
  const facts = make("span", {class: "soft"}, isFile ? `${formatBytes(size)}, ` : null, "deleted ",
    make("time", {datetime: new Date(ended_ms).toISOString(), title: formatFullTime(ended_ms)}, formatTimeAgo(ended_ms)), byAuthor(entry.ended_by),
    ...(directory === path ? [] : [", from ", nameElement(directory)]));
  return {entry, box, element: make("li", {}, box, fileIcon(entry), make("div", {}, label, facts),
    make("span", {class: "buttons"},
      make("a", {...downloadLink(entry.path, entry.at, type), class: "button", "aria-label": `Download ${name}`}, "Download"),
      isWritable ? make("button", {"aria-label": `Restore ${name}`, onclick: () => restore([entry])}, "Restore") : null))};
}

const makePrunedNotice = ({bucket, until_ms}) => make("p", {}, "The history of the bucket ", nameElement(bucket),
  ` was pruned for space, up to ${formatFullTime(until_ms)}. Items deleted until then may be gone.`);

/** Show these entries. Rows that remain keep their selection and focus. */
function showEntries(entries) {
  rows = new Map(entries.map(entry => {
    const key = JSON.stringify([entry.path, entry.at]);
    return [key, rows.get(key) ?? makeRow(entry)];
  }));
  const elements = Array.from(rows.values(), ({element}) => element), wanted = new Set(elements);
  for (const element of [...list.children]) if (!wanted.has(element)) element.remove();
  for (const [i, element] of elements.entries()) if (list.children[i] !== element) list.insertBefore(element, list.children[i] ?? null);
  moreButton.hidden = cursor === null;
  emptyMessage.hidden = entries.length > 0 || cursor !== null;
  showSelection();
}

/** Load the newest entries, or those `before` a revision. A page scans only part of the history and may be empty. */
async function load(before = null) {
  const current = ++generation, loaded = before === null ? [] : Array.from(rows.values(), ({entry}) => entry), found = [];
  const limit = before === null ? Math.min(Math.max(rows.size, PAGE_ENTRIES), READ_ENTRIES_MAX) : PAGE_ENTRIES;
  for (let from = before; ;) {
    const page = await getJson(`v1/history${encodePath(path)}?removed&recursive&limit=${limit}${from === null ? "" : `&before=${from}`}`);
    if (current !== generation) return;
    prunedNotices.replaceChildren(...(page.pruned_histories ?? []).map(makePrunedNotice));
    found.push(...page.versions);
    from = cursor = page.next;
    if (found.length || cursor === null) break;
  }
  showEntries([...loaded, ...found]);
}

async function reload() {
  if (!await tryOrNotify("Could not load the trash", () => load())) emptyMessage.hidden = true;
}

export const trashView = make("section", {class: "view"}, make("section", {class: "panel", "aria-labelledby": "deleted-title"},
  make("header", {}, selectAllBox, title, make("span", {class: "space"}), restoreButton), prunedNotices, list, emptyMessage, make("footer", {}, moreButton)));

/** Open the trash of a directory. `rest` is its path without the leading slash. */
export function openTrash(rest) {
  path = rest ? `/${rest}` : homeDirectory();
  title.replaceChildren(...pathLinks(path, trashUrl));
  rows.clear();
  list.replaceChildren();
  prunedNotices.replaceChildren();
  emptyMessage.hidden = moreButton.hidden = true;
  showSelection();
  watchBelow(path);
  reload();
}

/** Reload the trash when entries are created, removed or replaced. */
export const watchTrash = () => onEvent(event => {
  const isRelevant = event.changes?.some(({change, replaced}) => change === "removed" || change === "created" || replaced);
  if (isRelevant && !reloadTimer && trashView.checkVisibility()) reloadTimer = setTimeout(() => { reloadTimer = 0; reload(); }, RELOAD_DELAY_MS);
});
