// Copies files and directories on the server, with undo. Nothing is replaced unless the user chooses that.

import {postJson} from "../api/client.js";
import {askChoice} from "../common/choice_dialog.js";
import {formatItemCount} from "../common/format.js";
import {notifyDone, tryOrNotify} from "../common/notifications.js";
import {join, parent, pathWithSuffix} from "../api/paths.js";
import {restore} from "../history/restore.js";
import {mayDeleteDirectory} from "../history/restore_conflicts.js";
import {outermost, removeOperation, transact} from "../api/transactions.js";

const CONCURRENCY = 4;

/** Return the copy's entry, or null if the path is taken. */
const copyIfAbsent = (entry, to) => postJson("v1/copy", {from: entry.path, to}).catch(error => {
  if (error.code === "already_exists") return null;
  throw error;
});

/** Copy a file over another. Without the condition, a directory that took its place could replace a whole tree. */
async function replaceFile(from, to) {
  const {results} = await postJson("v1/transactions", {if: [{path: from, type: "file"}], do: [{op: "copy", from, to, replace: true}]});
  return {...results[0], path: to};
}

async function copyUnderFreeName(entry, to) {
  for (let number = 1; ; number++) {
    const copy = await copyIfAbsent(entry, pathWithSuffix(to, entry.type, "copy", number));
    if (copy) return copy;
  }
}

/** Call `run` for each entry. After an error, let the running calls finish, start no more, and throw it. */
async function forEachEntry(entries, run) {
  const waiting = entries.toReversed(), errors = [];
  async function work() {
    while (waiting.length && !errors.length) await run(waiting.pop()).catch(error => errors.push(error));
  }
  await Promise.all(Array.from({length: CONCURRENCY}, work));
  if (errors.length) throw errors[0];
}

/** Return "both", "replace" or "" (skip). Replacing is not offered for a directory, whose other files it would delete,
 *  or for search results of the same name, which would replace each other. */
function askAboutConflicts(conflicts, entries, directory) {
  const canReplace = conflicts.every(({type}) => type === "file") && new Set(entries.map(({name}) => name)).size === entries.length;
  const title = conflicts.length === 1 ? `${conflicts[0].name} already exists` : `${formatItemCount(conflicts.length)} already exist`;
  return askChoice(`${title} in ${directory}`, "If you keep both, “(copy)” is added to the name of the copy.",
    [["both", "Keep both"], ...canReplace ? [["replace", "Replace"]] : [], ["", "Skip"]]);
}

async function undoCopies(created, replaced) {
  for (const {path, type, revision} of replaced) await restore({path, type, at: revision - 1}, {known: [revision], isUndo: true});
  await tryOrNotify("Could not undo the copy", async () => {
    const toDelete = [];
    for (const copy of created) if (copy.type === "file" || await mayDeleteDirectory(copy, [copy.revision], "copied")) toDelete.push(copy);
    if (toDelete.length) await transact(toDelete.map(removeOperation));
  });
}

/** Copy entries into a directory. A copy next to its original gets a new name. Throws ApiError. */
export async function copyInto(selected, directory) {
  const entries = outermost(selected), created = [], replaced = [], conflicts = [], targetOf = ({name}) => join(directory, name);
  try {
    await forEachEntry(entries, async entry => {
      const copy = await (parent(entry.path) === directory ? copyUnderFreeName : copyIfAbsent)(entry, targetOf(entry));
      if (copy) created.push(copy); else conflicts.push(entry);
    });
    const choice = conflicts.length && await askAboutConflicts(conflicts, entries, directory);
    if (choice) await forEachEntry(conflicts, async entry => {
      if (choice === "both") created.push(await copyUnderFreeName(entry, targetOf(entry)));
      else replaced.push(await replaceFile(entry.path, targetOf(entry)));
    });
  } finally {
    const copies = [...created, ...replaced];
    if (copies.length) notifyDone("Copied", `to ${copies[0].path}`, () => undoCopies(created, replaced), copies.length);
  }
}
