// The panel beside the list: about the one selected entry, or else about the open directory. Other modules add its parts.

import {actionsFor} from "./actions.js";
import {cover, uncover} from "../common/dialogs.js";
import {at, icon, make, nameOf} from "../common/dom.js";
import {bytes, exactly} from "../common/format.js";
import {kindOf} from "./file_kinds.js";

const SAME_MS = 1000; // times that differ by less are not both shown

const parts = [];
const panel = at("panel");
const hidesList = matchMedia("(max-width: 1000px)"); // as in files.css
let turn = 0; // of several requests at the same time, the last one counts

/** Add a part. `show(entry)` returns an element, a promise of one, or null if the part does not apply to the entry. Parts stand
 *  in the order in which they were added. An entry that has just changed has only path, name, type, size, revision and
 *  modified_ms, and the open directory only path, name and type. */
export const addPart = show => parts.push(show);

export const panelIsOpen = () => !panel.hidden;

export function closePanel() {
  turn += 1;
  panel.hidden = true;
  uncover(closePanel);
}

const fact = (name, value) => make("div", {}, make("dt", {}, name), make("dd", {}, value));

const facts = ({path, type, size, modified_ms, preserved_ms}) => make("dl", {class: "facts"},
  fact("Path", nameOf(path)),
  type === "file" ? fact("Size", `${bytes(size)} (${size.toLocaleString()} bytes)`) : null,
  modified_ms ? fact("Modified", exactly(preserved_ms ?? modified_ms)) : null,
  Math.abs((preserved_ms ?? modified_ms) - modified_ms) >= SAME_MS ? fact("Uploaded", exactly(modified_ms)) : null);

/** Show the actions in the panel, too, where it hides the list. */
const actions = entry => make("div", {class: "buttons panel-actions"}, ...actionsFor([entry]).map(action =>
  make("button", {onclick: () => action.run([entry])}, icon(action.icon), action.label)));

/** Open the panel for an entry, or update it after a change of the entry. */
export async function showPanel(entry) {
  const mine = ++turn;
  if (panel.hidden && hidesList.matches) cover(closePanel);
  panel.hidden = false;
  at("panel-title").replaceChildren(icon(kindOf(entry)), entry.name ? nameOf(entry.name) : "Files");
  const shown = await Promise.all(parts.map(async show => {
    try { return await show(entry); } catch (error) { return make("p", {class: "problem"}, error.message); }
  }));
  if (mine === turn) at("panel-parts").replaceChildren(
    facts(entry), ...(entry.revision === undefined ? [] : [actions(entry)]), ...shown.filter(Boolean));
}
