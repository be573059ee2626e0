// Renames, moves, creates and deletes entries, with undo. Changes to several entries share a transaction.

import {encodePath, request} from "../api/client.js";
import {tryOrNotify, notifyDone} from "../common/notifications.js";
import {join, baseName, parent} from "../api/paths.js";
import {restore, undoDeletion} from "../history/restore.js";
import {outermost, removeOperation, transact} from "../api/transactions.js";

export const describeEntries = entries => entries.length === 1 ? entries[0].name : `${entries.length} items`;

const renameOperations = moves => moves.map(([from, to]) => ({op: "rename", from, to}));

/** Move each [from, to] pair, and offer to undo it. Throws ApiError. */
async function moveWithUndo(verb, name, moves) {
  let number = 0;
  try {
    await transact(renameOperations(moves), done => { number = done; });
  } finally {
    const back = moves.slice(0, number).reverse().map(([from, to]) => [to, from]);
    const undo = () => tryOrNotify(`Could not move ${name} back`, () => transact(renameOperations(back)));
    if (number) notifyDone(verb, name, undo, number);
  }
}

/** Rename an entry. A name that starts with "/" is a path, and one that ends with "/" is the directory to move the
 *  entry into. Throws ApiError. */
export async function rename(entry, name) {
  // The server would add the entry's name too, but the undo needs the final path, or it would move that directory.
  const to = join(parent(entry.path), name.endsWith("/") ? name + baseName(entry.path) : name);
  if (to !== entry.path) await moveWithUndo(parent(to) === parent(entry.path) ? "Renamed" : "Moved", entry.name, [[entry.path, to]]);
}

export async function moveInto(entries, directory) {
  const moving = outermost(entries).filter(entry => parent(entry.path) !== directory);
  if (moving.length) await moveWithUndo("Moved", describeEntries(moving), moving.map(entry => [entry.path, join(directory, baseName(entry.path))]));
}

export const createDirectory = (directory, name) => request("PUT", `v1/dirs${encodePath(join(directory, name))}`);

/** Create the directories that do not exist yet, with their parents. Throws ApiError. */
export async function createDirectories(paths) {
  if (paths.length) await transact(paths.map(path => ({op: "mkdir", path, parents: true, exist_ok: true})));
}

/** Delete a directory recursively, or a file if it has not changed since it was listed. */
async function deleteEntry(entry) {
  let response;
  const done = await tryOrNotify(`Could not delete ${entry.name}`, async () => {
    response = await (entry.type === "directory"
      ? request("DELETE", `v1/dirs${encodePath(entry.path)}?recursive`)
      : request("DELETE", `v1/files${encodePath(entry.path)}`, {headers: {"If-Match": `"r${entry.revision}"`}}));
  });
  if (!done) return;
  const at = Number(response.headers.get("Raftfs-Revision")) - 1; // the last revision at which the entry existed
  notifyDone("Deleted", entry.name, () => restore({...entry, at}, {isUndo: true}));
}

/** Delete entries, and offer to restore them. Files that another client has changed meanwhile are not deleted. */
export async function deleteEntries(entries) {
  const toDelete = outermost(entries);
  if (toDelete.length === 1) return deleteEntry(toDelete[0]);
  let number = 0, last = 0;
  await tryOrNotify(`Could not delete ${describeEntries(toDelete)}`,
    () => transact(toDelete.map(removeOperation), (done, revision) => { number = done; last = revision; }));
  if (number) notifyDone("Deleted", describeEntries(toDelete), () => undoDeletion(toDelete.slice(0, number), last), number);
}
