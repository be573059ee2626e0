// Asks for confirmation before a restore replaces an existing file or directory, or an undo deletes a directory.
//
// The comparison is repeated after the user responds, because others may have added files. If either side exceeds one
// page of /v1/export, nothing is compared and every existing entry counts as deleted or changed.

import {askChoice} from "../common/choice_dialog.js";
import {showDialog} from "../common/dialogs.js";
import {make} from "../common/dom.js";
import {formatItemCount} from "../common/format.js";
import {getRetained} from "./pruned_entries.js";

const LISTED_PATHS_MAX = 5;

let dialogCount = 0;

/** Return the first page of the entries at and below a path. */
const exportTree = (path, revision) =>
  getRetained(`v1/export?path=${encodeURIComponent(path)}${revision === undefined ? "" : `&revision=${revision}`}`);

const contentKey = entry => JSON.stringify([entry.path, entry.type, entry.chunks]);

/** Return the `paths` of the current entries that did not exist at any of these revisions, or of all entries if there
 *  are too many to compare. `more` is true if the list is truncated. */
async function findAffected(path, revisions) {
  const [now, ...then] = await Promise.all([undefined, ...revisions].map(revision => exportTree(path, revision)));
  const comparable = ![now, ...then].some(page => page.next);
  const earlier = new Set(comparable ? then.flatMap(page => page.entries.map(contentKey)) : []);
  const [top] = now.entries;
  return {
    type: top.type,
    paths: now.entries.filter(entry => !earlier.has(contentKey(entry))).map(entry => entry.path),
    more: now.next !== null && top.type === "directory",
  };
}

/** Return true if a directory is as it was at these revisions, when it was "copied" or "restored" (`verb`), or if the
 *  user wants to delete it anyway. */
export async function mayDeleteDirectory({path, name}, revisions, verb) {
  if (!(await findAffected(path, revisions)).paths.length) return true;
  return await askChoice(`Delete ${name}?`, `This folder may contain files that were added or changed after it was ${verb}.`,
    [["", "Keep folder"], ["delete", "Delete"]]) === "delete";
}

/** Each question gets its own dialog, so that a response can never apply to another question. */
function askAboutConflict(path, {paths, more}, choices) {
  const title = `question-${++dialogCount}`, text = `${title}-text`;
  const dialog = make("dialog", {"aria-labelledby": title, "aria-describedby": text}, make("form", {method: "dialog"},
    make("h2", {id: title}, `${path} already exists`),
    make("div", {id: text},
      make("p", {}, `Replacing it would delete or change ${more ? "more than " : ""}${formatItemCount(paths.length)}:`),
      make("ul", {class: "going"}, ...paths.slice(0, LISTED_PATHS_MAX).map(each => make("li", {}, each)),
        paths.length > LISTED_PATHS_MAX ? make("li", {}, "…") : null)),
    make("div", {class: "buttons"}, ...choices.map(([value, label], i) => make("button", {value, class: i ? null : "main"}, label)))));
  document.body.append(dialog);
  showDialog(dialog);
  return new Promise(resolve => dialog.addEventListener("close", () => { dialog.remove(); resolve(dialog.returnValue); }));
}

/** Decide how to restore an entry of this type at an existing path: "replace", "beside" (keep both), or "" (cancel).
 *  The user is not asked if everything at the path also existed at one of these revisions. */
export async function resolveRestoreConflict(path, type, revisions) {
  for (let confirmed = null; ;) {
    const affected = await findAffected(path, revisions), paths = JSON.stringify(affected.paths);
    if (!affected.paths.length || paths === confirmed) return "replace";
    const replace = affected.type === type ? [["replace", "Replace"]] : []; // a file cannot replace a directory
    const choice = await askAboutConflict(path, affected, [["beside", "Keep both"], ...replace, ["", "Cancel"]]);
    if (choice !== "replace") return choice;
    confirmed = paths; // compare again, because other clients may have added entries meanwhile
  }
}
