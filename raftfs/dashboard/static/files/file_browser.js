// The open directory: reads it, searches it, and shows the list and the selection.

import {session} from "../api/client.js";
import {actionsFor} from "./actions.js";
import {makeDirectory} from "./operations.js";
import {onStatus} from "../cluster/status.js";
import {showCrumbs} from "../common/breadcrumbs.js";
import {at, icon, make, readable} from "../common/dom.js";
import {startDragging} from "./drag_and_drop.js";
import {entryRow, updateTimes} from "./entry_row.js";
import {isLive, onEvent, watchBelow} from "../api/events.js";
import {count, entriesText} from "../common/format.js";
import {inviteToFiles} from "../common/empty_state.js";
import {Listing, look} from "./listing.js";
import {askName} from "../common/form_dialog.js";
import {orderBy} from "./sorting.js";
import {closePanel, panelIsOpen, showPanel} from "./details_panel.js";
import {nameIn, parent} from "../api/paths.js";
import {may} from "../api/permissions.js";
import {Rows} from "./virtual_list.js";
import {globOf} from "./search.js";
import {Selection} from "./selection.js";
import {thumbnailOf} from "./thumbnails.js";
import {isTiled, startTiles, suitEntries} from "./grid_view.js";
import {followList, startViewer, view} from "../viewer/viewer.js";
import {startWalking} from "./list_navigation.js";

const SEARCH_PAGES = 10; // the server looks at 100,000 entries at most for each page
const TYPING_MS = 250;
const PAINT_MS = 50;
const REREAD_MS = 1000;
const TIMES_MS = 20_000;
const NEAR_PX = 2000; // from the end of the list: then more is read

const body = at("rows");
let here = "/";
let glob = null; // pattern of the search
let sort = ["name", false];
let listing = null;
let fresh = null; // a new copy of the list that is being read
let sought = null; // a file to show as soon as it is in the list
let viewed = null; // the file that was closed last, until it has the keyboard
let painting = 0;
let rereading = 0;
let told = {}; // the entry in the panel
let isNew = true; // nothing of the directory was shown yet
let isBelow = false; // the list is below the viewer, which was opened from it

const selection = new Selection(showSelection);
const rows = new Rows(at("entries"), body, entry => entryRow(entry, glob && here, isTiled() ? thumbnailOf(entry) : null),
  entry => selection.has(entry.path));
const all = () => listing?.entries ?? [];

/** Return the path of the open directory. */
export const openDirectory = () => here;

/** Return the entry of the open directory. */
export const directoryEntry = () => ({path: here, name: nameIn(here), type: "directory"});

/** Return true if these are all entries of the directory. */
export const isAll = entries => !glob && !listing.next && entries.length > 1 && entries.length === all().length;

function showSelection() {
  const chosen = selection.of(all()), bar = at("selection");
  rows.paint();
  bar.hidden = !chosen.length;
  at("selected").replaceChildren(count(chosen.length), make("span", {class: "label"}, " selected"));
  at("select-all").checked = chosen.length > 0 && chosen.length === all().length;
  at("select-all").indeterminate = chosen.length > 0 && chosen.length < all().length;
  at("selection-actions").replaceChildren(...actionsFor(chosen).map(action =>
    make("button", {class: "quiet", "aria-label": action.label, title: action.label, onclick: () => action.run(selection.of(all()))},
      icon(action.icon), make("span", {class: "label"}, action.label))));
  showDetails(chosen);
}

/** Let the panel follow the selection. */
function showDetails(chosen) {
  const entry = chosen.length === 1 ? chosen[0] : directoryEntry();
  if (panelIsOpen() && !(entry.path === told.path && entry.revision === told.revision)) showPanel(told = entry);
}

/** Open the panel for an entry. */
function openPanel(entry) {
  showPanel(told = entry);
  if (entry.path !== here) selection.set([entry]);
}

/** Return true if the list says what the directory contains: its first page has arrived, and no error is shown. */
const isListed = () => listing.revision !== null && at("files-problem").hidden;

function noteText() {
  if (!isListed()) return "";
  const number = all().length, more = listing.next !== null;
  if (listing.warning) return listing.warning;
  if (glob) return more ? `${count(number)} found so far` : `${count(number)} found`;
  if (!number) return more ? "Loading…" : "This folder is empty.";
  return `${more ? "Showing the first " : ""}${entriesText(number)}`;
}

function showSummary() {
  at("files-note").textContent = noteText();
  inviteToFiles(isListed() && !all().length && !listing.next && !listing.warning, here, glob && at("search").value);
}

/** Show an error above the list; null removes it. */
function showProblem(error) {
  at("files-problem").textContent = error ? readable(error.message) : "";
  at("files-problem").hidden = !error;
  showSummary();
}

function showList() {
  painting = 0;
  if (isNew && all().length) {
    isNew = false;
    suitEntries(all());
  }
  if (!rows.show(all())) at("crumbs").lastElementChild.focus();
  selection.keep(listing);
  showSummary();
  const found = sought && listing.get(sought);
  if (found) showFile(found); else showDetails(selection.of(all()));
  if (viewed && document.activeElement === document.body) focusViewed();
  followList();
}

/** Let the keyboard go on at the file that was closed. A new one comes into the list a moment later. */
function focusViewed() {
  const place = reveal(viewed);
  if (place < 0) return;
  viewed = null;
  rows.focus(place);
}

const paintSoon = () => { if (listing) painting ||= setTimeout(showList, PAINT_MS); };

function reveal(entry) {
  const place = all().findIndex(each => each.path === entry.path);
  if (place >= 0) rows.reveal(place);
  return place;
}

function showFile(entry) {
  sought = null;
  reveal(entry);
  view(entry, false);
}

/** Show the file of a link over the list, so that Back leads to it. Other links are left to the browser. */
function openLink(event) {
  const link = event.target.closest('a[href^="#/"]'), isPlain = !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
  const entry = link && isPlain && !event.defaultPrevented && listing?.get(decodeURIComponent(link.hash.slice(1)));
  if (entry?.type !== "file") return;
  event.preventDefault();
  isBelow = true;
  view(entry, true);
}

/** Read the next part of a list, and show an error if that fails. */
async function load(list) {
  at("more").hidden = true;
  try {
    await list.load();
    if (list !== listing && list !== fresh) return;
    showProblem(null);
    if (list === listing) at("more").hidden = !list.next;
    if (!list.current) refresh();
    watchBelow(here);
  } catch (error) {
    if (list !== listing && list !== fresh) return;
    list.current = false; // until events arrive
    if (error.code === "not_a_directory" && !list.entries.length) { openFile(here); return; }
    showProblem(error);
  }
}

function newList(changed) {
  const search = glob && {glob, pages: SEARCH_PAGES};
  return new Listing(here, {search, order: orderBy(...sort), changed});
}

/** Begin with an empty list, and fill it. */
function readList() {
  listing?.stop();
  fresh?.stop();
  fresh = null;
  const list = listing = newList(() => { if (list === listing) showList(); });
  isNew = true;
  rows.reset();
  selection.set([]);
  rows.show([]);
  showProblem(null);
  return load(list);
}

/** Read the list anew. The old entries stay visible until there are as many new ones. */
async function reread() {
  rereading = 0;
  if (fresh || !listing) return;
  const list = fresh = newList(() => {
    if (list === fresh && (!list.next || list.entries.length >= all().length)) {
      listing.stop();
      [listing, fresh] = [list, null];
    }
    if (list === listing) showList();
  });
  await load(list);
  if (list === fresh) fresh = null;
}

/** Make the list show a change. While events arrive, they do that. */
export const refresh = () => isLive() && listing?.current ? null : reread();

async function openDirectoryAt(path) {
  const walking = body.contains(document.activeElement);
  here = path;
  glob = null;
  at("search").value = "";
  showCrumbs(path);
  for (const tool of ["make-directory", "make-text", "pick"]) at(tool).hidden = !may("writer", path);
  await readList();
  if (walking) rows.focus(0);
}

/** Show the directory of a file, and the file in it. */
async function openFile(path) {
  sought = path;
  if (here !== parent(path) || glob) await openDirectoryAt(parent(path)); else showList();
  if (sought !== path) return;
  const entry = await look(path).catch(() => null); // in a very long list, it may come late; it may also have been removed
  if (entry && sought === path) showFile(entry);
}

/** Open the directory or file in the address. */
export async function openPath(path) {
  const known = listing?.get(path), wasBelow = isBelow;
  sought = null;
  isBelow = false;
  if (known?.type === "file") { showFile(known); return; }
  if (path === here && listing && wasBelow) return;
  closePanel();
  if (path === here && listing && !glob) selection.set([]); else await openDirectoryAt(path);
}

function search() {
  glob = globOf(at("search").value);
  readList();
}

function sortBy(column) {
  sort = [column, sort[0] === column ? !sort[1] : column !== "name"]; // the largest and the latest first
  for (const head of document.querySelectorAll("#entries [data-column]")) {
    const isSorted = head.dataset.column === column;
    head.setAttribute("aria-sort", isSorted ? (sort[1] ? "descending" : "ascending") : "none");
  }
  listing.sort(orderBy(...sort));
  showList();
}

function startTools() {
  let typing = 0;
  at("search").addEventListener("input", () => { clearTimeout(typing); typing = setTimeout(search, TYPING_MS); });
  at("search").addEventListener("keydown", event => {
    if (event.key === "ArrowDown" && rows.focus(0)) event.preventDefault();
  });
  at("make-directory").addEventListener("click", () =>
    askName("New folder name", "Create", "", name => makeDirectory(here, name)));
  at("about").addEventListener("click", () => {
    const chosen = selection.of(all());
    openPanel(chosen.length === 1 ? chosen[0] : directoryEntry());
  });
  at("panel-close").addEventListener("click", () => {
    closePanel();
    showDetails([]);
    rows.focus(rows.place);
  });
  at("deselect").addEventListener("click", () => { selection.set([]); rows.focus(rows.place); });
  at("select-all").addEventListener("click", event => selection.set(event.target.checked ? all() : []));
  const more = at("more"), grid = at("entries");
  more.addEventListener("click", () => load(listing));
  grid.addEventListener("scroll", () => {
    if (!more.hidden && grid.scrollTop + grid.clientHeight > grid.scrollHeight - NEAR_PX) load(listing);
  });
  for (const head of document.querySelectorAll("#entries [data-column] button")) {
    head.addEventListener("click", () => sortBy(head.parentElement.dataset.column));
  }
}

export function startFiles() {
  startTools();
  startTiles(() => rows.redraw());
  at("files-view").addEventListener("click", openLink);
  startViewer({
    files: () => all().filter(({type}) => type === "file"), directory: openDirectory, details: openPanel,
    closed(entry) { viewed = entry; focusViewed(); },
  });
  startWalking(body, {rows, selection, entries: all});
  const together = entry => selection.has(entry.path) ? selection.of(all()) : [entry];
  startDragging(body, at("crumbs"), element => together(rows.entryOf(element)), element => rows.entryOf(element));
  session.addEventListener("login", reread);
  onEvent(event => {
    for (const list of [listing, fresh]) list?.apply(event);
    const isQuiet = event.changes?.length === 0;
    if (!isQuiet && listing && !listing.current) rereading ||= setTimeout(reread, REREAD_MS);
    if (!isQuiet) paintSoon();
  });
  onStatus(status => { if (listing?.warning ? status.quorum : !isLive() && status.revision > listing?.revision) reread(); });
  setInterval(() => updateTimes(body), TIMES_MS);
}
