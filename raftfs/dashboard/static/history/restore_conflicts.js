// Asks the user before a present file or directory is replaced by an older one.
//
// The comparison is repeated after the user responds, because others may have added files. If either side exceeds one
// page of /v1/export, nothing is compared and every present entry counts as deleted or changed.

import {read} from "../api/client.js";
import {showDialog} from "../common/dialogs.js";
import {make} from "../common/dom.js";
import {entriesText} from "../common/format.js";

const NAMED_MAX = 5;

let asked = 0;

/** Return the entries at a path and below it; only the first ones if there are many. */
const tree = (path, revision) =>
  read(`v1/export?path=${encodeURIComponent(path)}${revision === undefined ? "" : `&revision=${revision}`}`);

const identity = entry => JSON.stringify([entry.path, entry.type, entry.chunks]);

/** Return the paths of present entries that did not exist at any of these revisions; all of them if there are too many to
 *  compare. `more`: there are others, too. */
async function findGoing(path, revisions) {
  const [now, ...then] = await Promise.all([undefined, ...revisions].map(revision => tree(path, revision)));
  const comparable = ![now, ...then].some(page => page.next);
  const kept = new Set(comparable ? then.flatMap(page => page.entries.map(identity)) : []);
  const [top] = now.entries;
  return {
    type: top.type,
    paths: now.entries.filter(entry => !kept.has(identity(entry))).map(entry => entry.path),
    more: now.next !== null && top.type === "directory",
  };
}

/** Each question has a dialog of its own, so that no answer counts for another question. */
function ask(path, {paths, more}, choices) {
  const title = `question-${++asked}`, text = `${title}-text`;
  const dialog = make("dialog", {"aria-labelledby": title, "aria-describedby": text}, make("form", {method: "dialog"},
    make("h2", {id: title}, `${path} already exists`),
    make("div", {id: text},
      make("p", {}, `Replacing it would delete or change ${more ? "more than " : ""}${entriesText(paths.length)}:`),
      make("ul", {class: "going"}, ...paths.slice(0, NAMED_MAX).map(each => make("li", {}, each)),
        paths.length > NAMED_MAX ? make("li", {}, "…") : null)),
    make("div", {class: "buttons"}, ...choices.map(([value, label], i) => make("button", {value, class: i ? null : "main"}, label)))));
  document.body.append(dialog);
  showDialog(dialog);
  return new Promise(resolve => dialog.addEventListener("close", () => { dialog.remove(); resolve(dialog.returnValue); }));
}

/** Return what to do with the entry at a path when one of this type is restored: "replace" it, restore "beside" it, or "" for
 *  neither. There is no question if everything there also existed at one of these revisions. */
export async function chooseFor(path, type, revisions) {
  for (let told = null; ;) {
    const going = await findGoing(path, revisions), paths = JSON.stringify(going.paths);
    if (!going.paths.length || paths === told) return "replace";
    const replace = going.type === type ? [["replace", "Replace"]] : []; // a file cannot replace a directory
    const choice = await ask(path, going, [["beside", "Keep both"], ...replace, ["", "Cancel"]]);
    if (choice !== "replace") return choice;
    told = paths; // then compare again, as other clients may have added entries meanwhile
  }
}
