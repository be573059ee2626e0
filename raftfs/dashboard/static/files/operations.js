// Changes of files and directories, and how to undo them: several entries change in one transaction.

import {encodePath, request} from "../api/client.js";
import {attempt, notifyDone} from "../common/notifications.js";
import {join, nameIn, parent} from "../api/paths.js";
import {restore, restoreAll} from "../history/restore.js";
import {outermost, removal, transact} from "../api/transactions.js";

/** Return a text for several entries together. */
const called = entries => entries.length === 1 ? entries[0].name : `${entries.length} items`;

const renames = moves => moves.map(([from, to]) => ({op: "rename", from, to}));

/** Move each [from, to], and offer to undo it. Throws Problem. */
async function move(what, name, moves) {
  let number = 0;
  try {
    await transact(renames(moves), done => { number = done; });
  } finally {
    const back = moves.slice(0, number).reverse().map(([from, to]) => [to, from]);
    const undo = () => attempt(`Could not move ${name} back`, () => transact(renames(back)));
    if (number) notifyDone(what, name, undo, number);
  }
}

/** Give an entry another name; one that begins with "/" is a path, and moves it there. Throws Problem. */
export async function rename(entry, name) {
  const to = join(parent(entry.path), name);
  if (to !== entry.path) await move(parent(to) === parent(entry.path) ? "Renamed" : "Moved", entry.name, [[entry.path, to]]);
}

/** Move entries into a directory. Throws Problem. */
export async function moveInto(entries, directory) {
  const moving = outermost(entries).filter(entry => parent(entry.path) !== directory);
  if (moving.length) await move("Moved", called(moving), moving.map(entry => [entry.path, join(directory, nameIn(entry.path))]));
}

/** Create a directory. Throws Problem. */
export const makeDirectory = (directory, name) => request("PUT", `v1/dirs${encodePath(join(directory, name))}`);

/** Create directories, with those above them, unless they exist. Throws Problem. */
export async function makeDirectories(paths) {
  if (paths.length) await transact(paths.map(path => ({op: "mkdir", path, parents: true, exist_ok: true})));
}

/** Delete a directory with everything in it, or a file if it has not changed since it was listed. */
async function removeOne(entry) {
  let answer;
  const done = await attempt(`Could not delete ${entry.name}`, async () => {
    answer = await (entry.type === "directory"
      ? request("DELETE", `v1/dirs${encodePath(entry.path)}?recursive`)
      : request("DELETE", `v1/files${encodePath(entry.path)}`, {headers: {"If-Match": `"r${entry.revision}"`}}));
  });
  if (!done) return;
  const at = Number(answer.headers.get("Raftfs-Revision")) - 1; // the last revision at which the entry existed
  notifyDone("Deleted", entry.name, () => restore({...entry, at}, {isUndo: true}));
}

/** Delete entries, and offer to restore them. Entries that other clients have changed meanwhile stay. */
export async function remove(entries) {
  const going = outermost(entries);
  if (going.length === 1) return removeOne(going[0]);
  let number = 0, last = 0;
  await attempt(`Could not delete ${called(going)}`, () => transact(going.map(removal), (done, revision) => { number = done; last = revision; }));
  if (number) notifyDone("Deleted", called(going), () => restoreAll(going.slice(0, number), last), number);
}
