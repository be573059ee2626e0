// What stands in an empty place: what belongs there, and how to begin.

import {chooserButtons, hasFolders} from "../uploads/file_chooser.js";
import {at, icon, make} from "./dom.js";
import {may} from "../api/permissions.js";

let shown = "";

/** Make an invitation. */
export const invite = (symbol, title, text, ...buttons) => make("div", {class: "invite"},
  icon(symbol), make("h3", {}, title), make("p", {class: "soft"}, text), make("div", {class: "buttons"}, ...buttons));

function endSearch() {
  at("search").value = "";
  at("search").dispatchEvent(new Event("input"));
  at("search").focus();
}

function inviteTo(path, searched) {
  if (searched) {
    return invite("search", `No results for “${searched}”`,
      "Search matches names in this folder and its subfolders. You can use wildcards, such as *.csv.",
      make("button", {onclick: endSearch}, "Clear search"));
  }
  if (!may("writer", path)) return invite("folder", "This folder is empty", "You have read-only access to this folder.");
  return hasFolders ? invite("upload", "Drop files here", "Drag files or folders here to upload them, or use the buttons below.", ...chooserButtons())
    : invite("upload", "This folder is empty", "Upload photos, documents or anything else.", ...chooserButtons());
}

/** Show an invitation in the list of files if it is empty. `searched`: the text of a search that has found nothing. */
export function inviteToFiles(isEmpty, path, searched) {
  const wanted = isEmpty ? JSON.stringify([path, searched]) : "";
  if (wanted === shown) return; // so that no button disappears under a finger
  shown = wanted;
  at("invite").replaceChildren(...(isEmpty ? [inviteTo(path, searched)] : []));
}
