// The row of a file or directory.

import {actionsFor} from "./actions.js";
import {modifiedMs} from "../api/file_attributes.js";
import {icon, make, nameOf} from "../common/dom.js";
import {bytes, exactly, since} from "../common/format.js";
import {kindOf} from "./file_kinds.js";
import {parent} from "../api/paths.js";
import {directorySize} from "../admin/directory_quota.js";
import {pathAddress} from "../common/views.js";

const cell = (name, ...children) => make("div", {role: "gridcell", class: name}, ...children);

const button = ({icon: symbol, label, run}, entry) => make("button", {
  class: "quiet", tabindex: -1, "aria-label": `${label} ${entry.name}`, title: label, onclick: () => run([entry]),
}, icon(symbol));

/** Make a row. If a search below `searched` has found the entry, the row also shows its directory. `picture`: an element that
 *  stands above the name, in a tile. */
export function entryRow(entry, searched, picture = null) {
  const {name, path, type, size} = entry, modified_ms = modifiedMs(entry), directory = parent(path);
  const place = searched && directory !== searched ? make("span", {class: "soft"}, nameOf(directory)) : null;
  const link = make("a", {href: pathAddress(path), draggable: "false", title: picture ? searched ? path : name : null}, picture, icon(kindOf(entry)), nameOf(name), place);
  return make("div", {role: "row", class: type, draggable: "true"},
    cell("pick", make("input", {type: "checkbox", tabindex: -1, "aria-label": `Select ${name}`})),
    cell("name", link),
    cell("size", type === "directory" ? directorySize(path) : bytes(size)),
    cell("changed", make("time", {datetime: new Date(modified_ms).toISOString(), title: exactly(modified_ms)}, since(modified_ms))),
    cell("actions", ...actionsFor([entry]).filter(action => action.inRow).map(action => button(action, entry))));
}

/** Update the times in the rows. */
export function updateTimes(body) {
  for (const time of body.querySelectorAll("time")) time.textContent = since(Date.parse(time.dateTime));
}
