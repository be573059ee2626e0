// Copies files and directories on the server, with undo. Nothing is replaced unless the user chooses that.

import {postJson} from "../api/client.js";
import {askChoice} from "../common/choice_dialog.js";
import {formatItemCount} from "../common/format.js";
import {notifyDone} from "../common/notifications.js";
import {join, parent, pathWithSuffix} from "../api/paths.js";
import {creationStep, replacementStep, undoOf} from "../history/undo_steps.js";
import {outermost} from "../api/transactions.js";

const CONCURRENCY = 4;

/** Return the step that undoes the copy, or null if the path is taken. */
async function copyIfAbsent(entry, to) {
  try {
    return creationStep(to, (await postJson("v1/copy", {from: entry.path, to})).revision);
  } catch (error) {
    if (error.code === "already_exists") return null;
    throw error;
  }
}

/** Copy a file over another. Without the conditions, a directory that took its place could replace a whole tree, and
 *  the undo could find no earlier file. */
async function replaceFile(from, to) {
  const conditions = [from, to].map(path => ({path, type: "file"}));
  const {revision} = await postJson("v1/transactions", {if: conditions, do: [{op: "copy", from, to, replace: true}]});
  return replacementStep(to, revision);
}

async function copyUnderFreeName(entry, to) {
  for (let number = 1; ; number++) {
    const step = await copyIfAbsent(entry, pathWithSuffix(to, entry.type, "copy", number));
    if (step) return step;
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

/** Copy entries into a directory. A copy next to its original gets a new name. Throws ApiError. */
export async function copyInto(selected, directory) {
  const entries = outermost(selected), steps = [], conflicts = [], targetOf = ({name}) => join(directory, name);
  try {
    await forEachEntry(entries, async entry => {
      const step = await (parent(entry.path) === directory ? copyUnderFreeName : copyIfAbsent)(entry, targetOf(entry));
      if (step) steps.push(step); else conflicts.push(entry);
    });
    const choice = conflicts.length && await askAboutConflicts(conflicts, entries, directory);
    if (choice) await forEachEntry(conflicts, async entry => {
      if (choice === "both") steps.push(await copyUnderFreeName(entry, targetOf(entry)));
      else steps.push(await replaceFile(entry.path, targetOf(entry)));
    });
  } finally {
    if (steps.length) notifyDone("Copied", `to ${steps[0].path}`, undoOf(steps), steps.length);
  }
}
