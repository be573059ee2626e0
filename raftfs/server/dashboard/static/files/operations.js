// Renames, moves, creates and deletes entries, with undo. Changes to several entries share a transaction.

import {tryOrNotify, notifyDone} from "../common/notifications.js";
import {join, baseName, parent} from "../api/paths.js";
import {undoDeletion} from "../history/restore.js";
import {creationStep, moveStep, undoOf} from "../history/undo_steps.js";
import {outermost, transact} from "../api/transactions.js";

export const describeEntries = entries => entries.length === 1 ? entries[0].name : `${entries.length} items`;

/** Move each entry to `targetOf(entry)`, and offer to undo it. Throws ApiError. */
async function moveWithUndo(verb, entries, targetOf) {
  const steps = [];
  try {
    await transact(entries.map(entry => ({op: "rename", from: entry.path, to: targetOf(entry)})), (batch, revision) => {
      for (const {to} of batch) steps.push(moveStep(entries[steps.length], to, revision));
    });
  } finally {
    if (steps.length) notifyDone(verb, entries[0].name, undoOf(steps), steps.length);
  }
}

/** Rename an entry. A name that starts with "/" is a path, and one that ends with "/" is the directory to move the
 *  entry into. Throws ApiError. */
export async function rename(entry, name) {
  // The server would add the entry's name too, but the undo needs the final path, or it would move that directory.
  const to = join(parent(entry.path), name.endsWith("/") ? name + baseName(entry.path) : name);
  if (to !== entry.path) await moveWithUndo(parent(to) === parent(entry.path) ? "Renamed" : "Moved", [entry], () => to);
}

export async function moveInto(entries, directory) {
  const moving = outermost(entries).filter(entry => parent(entry.path) !== directory);
  if (moving.length) await moveWithUndo("Moved", moving, entry => join(directory, baseName(entry.path)));
}

/** Create a directory that does not exist. A browser would resolve "." and ".." if the path were in the URL. Throws
 *  ApiError. */
export function createDirectory(directory, name) {
  const path = join(directory, name).replace(/(?<=[^/])\/$/, "");
  return transact([{op: "mkdir", path}], (_, revision) => notifyDone("Created", name, undoOf([creationStep(path, revision)])));
}

/** Create the directories that do not exist yet, with their parents. Throws ApiError. */
export async function createDirectories(paths) {
  if (paths.length) await transact(paths.map(path => ({op: "mkdir", path, parents: true, exist_ok: true})));
}

const removeOperation = ({path, type, revision}) => type === "directory"
  ? {op: "remove", path, type, recursive: true}
  : {op: "remove", path, type, if_match: revision};

/** Delete entries, and offer to restore them. Files that another client has changed meanwhile are not deleted. */
export async function deleteEntries(entries) {
  const toDelete = outermost(entries);
  const deleted = [];
  await tryOrNotify(`Could not delete ${describeEntries(toDelete)}`, () => transact(toDelete.map(removeOperation), (batch, until) => {
    const at = until - batch.length; // each deletion takes one revision
    deleted.push(...batch.map(({path, type}) => ({path, type, at, until})));
  }));
  if (deleted.length) notifyDone("Deleted", toDelete[0].name, () => undoDeletion(deleted), deleted.length);
}
