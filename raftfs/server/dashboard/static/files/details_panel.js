// The details panel for the selected entry, or else for the open directory. Other modules add its sections.

import {actionsFor} from "./actions.js";
import {encodePath, request} from "../api/client.js";
import {modifiedMs} from "../api/file_attributes.js";
import {authorElement} from "../common/authors.js";
import {addOverlay, removeOverlay} from "../common/dialogs.js";
import {byId, icon, make, nameElement} from "../common/dom.js";
import {formatBytes, formatFullTime} from "../common/format.js";
import {fileIcon} from "./file_kinds.js";

const TIME_DIFFERENCE_MIN_MS = 1000; // the upload time is shown only if it differs this much from the modification time

const sections = [];
const panel = byId("panel");
const hidesList = matchMedia("(max-width: 1000px)"); // must match files.css
let shownEntry = null;
let generation = 0; // only the latest of several concurrent requests counts

/** Append a section. `show(entry)` returns an element, a promise of one, or null if the section does not apply. An
 *  entry that has just changed has only path, name, type, size, revision and modified_ms, and the open directory only
 *  path, name and type. */
export const addPanelSection = show => sections.push(show);

export const isPanelOpen = () => !panel.hidden;

export function closePanel() {
  generation += 1;
  panel.hidden = true;
  removeOverlay(closePanel);
}

export const definition = (name, value) => make("div", {}, make("dt", {}, name), make("dd", {}, value));

/** Return who last changed a file, or null. A directory's author says nothing about changes to its files. */
async function fetchAuthor({path, type}) {
  if (type !== "file") return null;
  const header = (await request("HEAD", `v1/files${encodePath(path)}`, {headers: {"Raftfs-Authors": "true"}})).headers.get("Raftfs-Author");
  return header && JSON.parse(decodeURIComponent(header));
}

const propertyList = ({path, type, size, modified_ms, preserved_ms, names_changed_ms}, author) => make("dl", {class: "facts"},
  definition("Path", nameElement(path)),
  type === "file" ? definition("Size", `${formatBytes(size)} (${size.toLocaleString()} bytes)`) : null,
  modified_ms ? definition("Modified", formatFullTime(modifiedMs({modified_ms, preserved_ms, names_changed_ms}))) : null,
  !names_changed_ms && Math.abs((preserved_ms ?? modified_ms) - modified_ms) >= TIME_DIFFERENCE_MIN_MS ? definition("Uploaded", formatFullTime(modified_ms)) : null,
  author ? definition("Last changed by", authorElement(author)) : null);

/** Repeat the actions in the panel, for narrow screens on which it covers the list. */
const actionButtons = entry => make("div", {class: "buttons panel-actions"}, ...actionsFor([entry]).map(action =>
  make("button", {onclick: () => action.run([entry])}, icon(action.icon), action.label)));

/** Open the panel for an entry, or update it after the entry has changed. */
export async function showPanel(entry) {
  const current = ++generation;
  shownEntry = entry;
  if (panel.hidden && hidesList.matches) addOverlay(closePanel);
  panel.hidden = false;
  byId("panel-title").replaceChildren(fileIcon(entry), entry.name ? nameElement(entry.name) : "Files");
  const [author, ...shown] = await Promise.all([fetchAuthor(entry).catch(() => null), ...sections.map(async show => {
    try { return await show(entry); } catch (error) { return make("p", {class: "problem"}, error.message); }
  })]);
  if (current === generation) byId("panel-parts").replaceChildren(
    propertyList(entry, author), ...(entry.revision === undefined ? [] : [actionButtons(entry)]), ...shown.filter(Boolean));
}

/** Load the panel again after a change that causes no event. */
export function reloadPanel() {
  if (isPanelOpen()) showPanel(shownEntry);
}
