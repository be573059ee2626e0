// The file browser: loads and searches the open directory, and shows the list and the selection.

import {isSignedOut, session} from "../api/client.js";
import {actionsFor} from "./actions.js";
import {createDirectory} from "./operations.js";
import {onStatus} from "../cluster/status.js";
import {showBreadcrumbs} from "../common/breadcrumbs.js";
import {byId, icon, make, escapeInvisible} from "../common/dom.js";
import {startDragAndDrop} from "./drag_and_drop.js";
import {entryRow, updateRelativeTimes} from "./entry_row.js";
import {isLive, onEvent, watchBelow} from "../api/events.js";
import {formatCount, formatItemCount} from "../common/format.js";
import {updateEmptyState} from "../common/empty_state.js";
import {Listing, statEntry} from "./listing.js";
import {askName} from "../common/form_dialog.js";
import {orderBy} from "./sorting.js";
import {closePanel, isPanelOpen, showPanel} from "./details_panel.js";
import {baseName, parent} from "../api/paths.js";
import {hasRole} from "../api/permissions.js";
import {VirtualList} from "./virtual_list.js";
import {searchGlob} from "./search.js";
import {Selection} from "./selection.js";
import {refreshShareMarks} from "./share_marks.js";
import {thumbnailElement} from "./thumbnails.js";
import {isGridView, addViewToggle, chooseDefaultView} from "./grid_view.js";
import {updateViewer, startViewer, openViewer} from "../viewer/viewer.js";
import {startContextMenu, startListNavigation} from "./list_navigation.js";

const SEARCH_PAGES = 10; // the server scans at most 100,000 entries per page
const SEARCH_DEBOUNCE_MS = 250;
const PAINT_DELAY_MS = 50;
const RELOAD_DELAY_MS = 1000;
const TIMES_REFRESH_MS = 20_000;
const SHARES_REFRESH_MS = 60_000;
const LOAD_AHEAD_PX = 2000; // load more entries within this distance of the end of the list

const body = byId("rows");
let currentPath = "/";
let glob = null; // the search pattern
let sort = ["name", false];
let listing = null;
let nextListing = null; // a new listing that is being loaded to replace the current one
let pendingFile = null; // the path of a file to show as soon as it is listed
let lastViewed = null; // the file that the viewer last closed, until its row has the focus
let paintTimer = 0;
let reloadTimer = 0;
let panelEntry = {};
let isFirstPaint = true; // no entry of this directory has been shown yet
let isUnderViewer = false; // the viewer was opened from this list and covers it

const selection = new Selection(showSelection);
const rows = new VirtualList(byId("entries"), body, entry => entryRow(entry, glob && currentPath, isGridView() ? thumbnailElement(entry) : null),
  entry => selection.has(entry.path));
const allEntries = () => listing?.entries ?? [];

export const currentDirectory = () => currentPath;

export const currentDirectoryEntry = () => ({path: currentPath, name: baseName(currentPath), type: "directory"});

export const isWholeDirectory = entries => !glob && !listing.next && entries.length > 1 && entries.length === allEntries().length;

function showSelectAll(selected) {
  byId("select-all").checked = selected.length > 0 && selected.length === allEntries().length;
  byId("select-all").indeterminate = selected.length > 0 && selected.length < allEntries().length;
}

function showSelection() {
  const selected = selection.of(allEntries()), bar = byId("selection");
  rows.paint();
  bar.hidden = !selected.length;
  byId("selected").textContent = `${formatCount(selected.length)} selected`;
  showSelectAll(selected);
  byId("selection-actions").replaceChildren(...actionsFor(selected).map(action =>
    make("button", {class: "quiet", "aria-label": action.label, onclick: () => action.run(selection.of(allEntries()))},
      icon(action.icon), action.label)));
  showDetails(selected);
}

/** Update the details panel to match the selection. */
function showDetails(selected) {
  const entry = selected.length === 1 ? selected[0] : currentDirectoryEntry();
  if (isPanelOpen() && !(entry.path === panelEntry.path && entry.revision === panelEntry.revision)) showPanel(panelEntry = entry);
}

function openPanel(entry) {
  showPanel(panelEntry = entry);
  if (entry.path !== currentPath) selection.set([entry]);
}

/** Return true if the first page has arrived and no error is shown. */
const isListed = () => listing.revision !== null && byId("files-problem").hidden;

function summaryText() {
  if (!isListed()) return "";
  const number = allEntries().length, more = listing.next !== null;
  if (listing.warning) return listing.warning;
  if (glob) return more ? `${formatCount(number)} found so far` : `${formatCount(number)} found`;
  if (!number) return more ? "Loading…" : "This folder is empty.";
  return `${more ? "Showing the first " : ""}${formatItemCount(number)}`;
}

function showSummary() {
  byId("files-note").textContent = summaryText();
  updateEmptyState(isListed() && !allEntries().length && !listing.next && !listing.warning, currentPath, glob && byId("search").value);
}

/** Show an error above the list, or hide it if `error` is null. */
function showError(error) {
  byId("files-problem").textContent = error ? escapeInvisible(error.message) : "";
  byId("files-problem").hidden = !error;
  showSummary();
}

function showList() {
  paintTimer = 0;
  if (isFirstPaint && allEntries().length) {
    isFirstPaint = false;
    chooseDefaultView(allEntries());
  }
  if (!rows.show(allEntries())) byId("crumbs").lastElementChild.focus();
  selection.prune(listing);
  showSelectAll(selection.of(allEntries()));
  showSummary();
  const found = pendingFile && listing.get(pendingFile);
  if (found) showFile(found); else showDetails(selection.of(allEntries()));
  if (lastViewed && document.activeElement === document.body) focusLastViewed();
  updateViewer();
}

/** Focus the row of the file that the viewer closed. A new file appears in the list only a moment later. */
function focusLastViewed() {
  const index = scrollToEntry(lastViewed);
  if (index < 0) return;
  lastViewed = null;
  rows.focus(index);
}

const paintSoon = () => { if (listing) paintTimer ||= setTimeout(showList, PAINT_DELAY_MS); };

function scrollToEntry(entry) {
  const index = allEntries().findIndex(each => each.path === entry.path);
  if (index >= 0) rows.reveal(index);
  return index;
}

function showFile(entry) {
  pendingFile = null;
  scrollToEntry(entry);
  openViewer(entry, false);
}

/** Open a linked file in the viewer, so that Back returns to the list. The browser handles other links. */
function openLink(event) {
  const link = event.target.closest('a[href^="#/"]'), isUnmodified = !(event.ctrlKey || event.metaKey || event.shiftKey || event.altKey);
  const entry = link && isUnmodified && !event.defaultPrevented && listing?.get(decodeURIComponent(link.hash.slice(1)));
  if (entry?.type !== "file") return;
  event.preventDefault();
  isUnderViewer = true;
  openViewer(entry, true);
}

/** Load more of a listing, and show an error if that fails. */
async function loadMore(list) {
  byId("more").hidden = true;
  try {
    await list.load();
    if (list !== listing && list !== nextListing) return;
    showError(null);
    if (list === listing) byId("more").hidden = !list.next;
    if (!list.current) refresh();
    watchBelow(currentPath);
  } catch (error) {
    if (list !== listing && list !== nextListing) return;
    list.current = false; // the next event triggers a reload
    if (error.code === "not_a_directory" && !list.entries.length) { openFile(currentPath); return; }
    showError(error);
  }
}

function newListing(changed) {
  const search = glob && {glob, pages: SEARCH_PAGES};
  return new Listing(currentPath, {search, order: orderBy(...sort), changed});
}

/** Clear the list and load it from the start. */
function loadFromStart() {
  listing?.stop();
  nextListing?.stop();
  nextListing = null;
  const list = listing = newListing(() => { if (list === listing) showList(); });
  isFirstPaint = true;
  rows.reset();
  selection.set([]);
  rows.show([]);
  showError(null);
  return loadMore(list);
}

/** Reload the list. The old entries stay visible until as many new ones have arrived. */
async function reload() {
  reloadTimer = 0;
  if (nextListing || !listing) return;
  const list = nextListing = newListing(() => {
    if (list === nextListing && (!list.next || list.entries.length >= allEntries().length)) {
      listing.stop();
      [listing, nextListing] = [list, null];
    }
    if (list === listing) showList();
  });
  await loadMore(list);
  if (list === nextListing) nextListing = null;
}

/** Reload the list after a change, unless events keep it up to date. */
export const refresh = () => isLive() && listing?.current ? null : reload();

async function openDirectory(path) {
  const hadFocus = body.contains(document.activeElement);
  currentPath = path;
  glob = null;
  byId("search").value = "";
  showBreadcrumbs(path);
  for (const tool of ["make-directory", "make-text", "pick"]) byId(tool).hidden = !hasRole("put", path);
  await loadFromStart();
  if (hadFocus) rows.focus(0);
}

/** Open the directory of a file, and then the file in the viewer. */
async function openFile(path) {
  pendingFile = path;
  if (currentPath !== parent(path) || glob) await openDirectory(parent(path)); else showList();
  if (pendingFile !== path) return;
  const entry = await statEntry(path).catch(() => null); // the file may be far down a long list, or deleted
  if (entry && pendingFile === path) showFile(entry);
}

/** Open the directory or file that the URL names. */
export async function openPath(path) {
  const known = listing?.get(path), wasUnderViewer = isUnderViewer;
  pendingFile = null;
  isUnderViewer = false;
  if (known?.type === "file") { showFile(known); return; }
  if (path === currentPath && listing && wasUnderViewer) return;
  closePanel();
  refreshShareMarks();
  if (path === currentPath && listing && !glob) selection.set([]); else await openDirectory(path);
}

function search() {
  glob = searchGlob(byId("search").value);
  loadFromStart();
}

function sortBy(column) {
  sort = [column, sort[0] === column ? !sort[1] : column !== "name"]; // size and date start in descending order
  for (const head of document.querySelectorAll("#entries [data-column]")) {
    const isSorted = head.dataset.column === column;
    head.setAttribute("aria-sort", isSorted ? (sort[1] ? "descending" : "ascending") : "none");
  }
  listing.sort(orderBy(...sort));
  showList();
}

function startToolbar() {
  let typing = 0;
  byId("search").addEventListener("input", () => { clearTimeout(typing); typing = setTimeout(search, SEARCH_DEBOUNCE_MS); });
  byId("search").addEventListener("keydown", event => {
    if (event.key === "ArrowDown" && rows.focus(0)) event.preventDefault();
  });
  byId("make-directory").addEventListener("click", () =>
    askName("New folder name", "Create", "", name => createDirectory(currentPath, name)));
  byId("about").addEventListener("click", () => {
    const selected = selection.of(allEntries());
    openPanel(selected.length === 1 ? selected[0] : currentDirectoryEntry());
  });
  byId("panel-close").addEventListener("click", () => {
    closePanel();
    showDetails([]);
    rows.focus(rows.index);
  });
  byId("deselect").addEventListener("click", () => { selection.set([]); rows.focus(rows.index); });
  byId("select-all").addEventListener("click", event => selection.set(event.target.checked ? allEntries() : []));
  const more = byId("more"), grid = byId("entries");
  more.addEventListener("click", () => loadMore(listing));
  grid.addEventListener("scroll", () => {
    if (!more.hidden && grid.scrollTop + grid.clientHeight > grid.scrollHeight - LOAD_AHEAD_PX) loadMore(listing);
  });
  for (const head of document.querySelectorAll("#entries [data-column] button")) {
    head.addEventListener("click", () => sortBy(head.parentElement.dataset.column));
  }
}

export function startFileBrowser() {
  startToolbar();
  addViewToggle(() => rows.redraw());
  byId("files-view").addEventListener("click", openLink);
  startViewer({
    files: () => allEntries().filter(({type}) => type === "file"), directory: currentDirectory, details: openPanel,
    closed(entry) { lastViewed = entry; focusLastViewed(); },
  });
  const targetsOf = entry => selection.has(entry.path) ? selection.of(allEntries()) : [entry];
  startListNavigation(body, {rows, selection, entries: allEntries, targetsOf});
  startContextMenu(body, {rows, selection, targetsOf, showDetails: openPanel});
  startDragAndDrop(body, byId("crumbs"), element => targetsOf(rows.entryOf(element)), element => rows.entryOf(element));
  session.addEventListener("login", reload);
  onEvent(event => {
    for (const list of [listing, nextListing]) list?.apply(event);
    const isHeartbeat = event.changes?.length === 0;
    if (!isHeartbeat && listing && !listing.current) reloadTimer ||= setTimeout(reload, RELOAD_DELAY_MS);
    if (!isHeartbeat) paintSoon();
  });
  onStatus(status => { if (listing?.warning ? status.quorum : !isLive() && status.revision > listing?.revision) reload(); });
  setInterval(() => updateRelativeTimes(body), TIMES_REFRESH_MS);
  setInterval(() => { if (!document.hidden && !isSignedOut() && body.checkVisibility()) refreshShareMarks(); }, SHARES_REFRESH_MS);
}
