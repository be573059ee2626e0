// The part of the panel that shows what is in a file, with a link to the viewer.

import {contentsOf} from "./contents.js";
import {make} from "../common/dom.js";
import {may} from "../api/permissions.js";
import {EDIT_BYTES_MAX} from "./text_file.js";
import {startEditing, view} from "./viewer.js";
import {pathAddress} from "../common/views.js";

const TEXT_BYTES = 64 * 1024;

const canEdit = ({path, size}) => size <= EDIT_BYTES_MAX && may("writer", path);

/** Return an element, or null if the file cannot be shown. */
export async function showPreview(entry) {
  if (entry.type !== "file" || !entry.size) return null;
  const {kind, element} = await contentsOf(entry, TEXT_BYTES) ?? {}, href = pathAddress(entry.path);
  if (!element) return null;
  const shown = kind === "image" ? make("a", {href, "aria-label": `Open ${entry.name}`}, element) : element;
  const edit = () => { view(entry, true); startEditing(); };
  return make("figure", {class: "preview"}, shown, kind === "image" ? null : make("div", {class: "buttons"},
    make("a", {href, class: "button"}, "Open"), kind === "text" && canEdit(entry) ? make("button", {onclick: edit}, "Edit") : null));
}
