// Restores earlier files and directories.

import {encodePath, Problem, read, request} from "../api/client.js";
import {look} from "../files/listing.js";
import {attempt, notify, notifyDone} from "../common/notifications.js";
import {nameIn} from "../api/paths.js";
import {chooseFor} from "./restore_conflicts.js";
import {outermost, removal, transact} from "../api/transactions.js";

const AT_ONCE = 4;
const DAY_S = 86400;

const undelete = order => request("POST", "v1/undelete", {json: order});

/** Restore an entry, with missing directories above it. Return it, or null if there is another one in its place. */
async function undeleteToFree(order) {
  try {
    return await (await undelete({...order, parents: true})).json();
  } catch (error) {
    if (error.code === "already_exists") return null;
    throw error;
  }
}

/** Return names beside a path: "/plan (restored).txt", "/plan (restored 2).txt" and so on. */
function beside(path, type, number) {
  const dot = path.lastIndexOf("."), hasEnding = type === "file" && dot > path.lastIndexOf("/") + 1;
  const end = hasEnding ? dot : path.length;
  return `${path.slice(0, end)} (restored${number > 1 ? ` ${number}` : ""})${path.slice(end)}`;
}

/** Say that entries are back. `isUndo`: another undo would only delete them again. */
function tell(entries, isUndo) {
  const takeAway = () => attempt("Could not undo the restore", () => transact(outermost(entries).map(removal)));
  if (entries.length) notifyDone("Restored", entries[0].path, isUndo ? undefined : takeAway, entries.length);
}

async function restoreBeside(path, type, revision, isUndo) {
  for (let number = 1; ; number++) {
    const found = await undeleteToFree({from: path, revision, to: beside(path, type, number)});
    if (found) return tell([found], isUndo);
  }
}

async function replace(path, revision, changed) {
  const answer = await undelete({from: path, revision, replace: true});
  const since = Number(answer.headers.get("Raftfs-Revision"));
  const undo = () => attempt(`Could not restore ${path}`, async () => {
    const {versions: [before]} = await read(`v1/history${encodePath(path)}?limit=1&before=${since}`);
    if (before?.until !== since) throw new Problem("the replaced version is no longer in the history");
    await restore(before, {changed, known: [since], isUndo: true});
  });
  notify(`Replaced ${path}`, {undo});
}

/** Return true if a file can be replaced without a question, as what is there now stays in its history. */
async function keepsPresent(path) {
  const {history_age_s, history_versions} = await read("v1/cluster/settings");
  return history_versions > 0 && history_age_s >= DAY_S && (await look(path)).type === "file";
}

/** Restore the entry at a path as it was `at` that revision, or the one that was removed last. A present entry stays unless the
 *  user chooses otherwise, or it existed at the `known` revisions. `isVersion`: the user has chosen among the versions of this path,
 *  so a file replaces the present one. Returns true if an entry was restored. */
export async function restore({path, type, at}, {changed = () => {}, known = [], isUndo = false, isVersion = false} = {}) {
  let choice = "";
  const done = await attempt(`Could not restore ${path}`, async () => {
    const found = await undeleteToFree({from: path, revision: at});
    if (found) {
      choice = "free";
      tell([found], isUndo);
      return;
    }
    const isPlain = isVersion && type === "file" && await keepsPresent(path);
    choice = isPlain ? "replace" : await chooseFor(path, type, at === undefined ? known : [at, ...known]);
    if (choice === "beside") await restoreBeside(path, type, at, isUndo);
    if (choice === "replace") await replace(path, at, changed);
  });
  changed();
  return done && choice !== "";
}

/** Restore several entries, each as it was at the revision that `seen(entry)` returns. Ask where there is another entry now. */
async function restoreEach(entries, seen, isUndo) {
  const back = [], met = [];
  async function work(waiting) {
    for (let entry = waiting.pop(); entry; entry = waiting.pop()) {
      const {path} = entry;
      await attempt(`Could not restore ${path}`, async () => {
        const at = await seen(entry), found = await undeleteToFree({from: path, revision: at});
        if (found) back.push(found); else met.push({...entry, at});
      });
    }
  }
  for (let left = entries; left.length;) { // a directory before what was deleted from it earlier
    const next = outermost(left), waiting = [...next];
    left = left.filter(entry => !next.includes(entry));
    await Promise.all(Array.from({length: AT_ONCE}, () => work(waiting)));
  }
  for (const entry of met) await restore(entry, {isUndo});
  tell(back, isUndo);
}

/** Restore entries of the list of deleted ones. */
export const restoreDeleted = entries => restoreEach(entries, entry => entry.at, false);

/** Return the last revision at which an entry existed before it was removed, up to revision `until`; undefined if nothing
 *  was at its path since, as it is then restored as the same entry. */
async function lastSeen(path, until) {
  const history = `v1/history${encodePath(path)}?limit=1`, {versions: [newest]} = await read(history);
  if (newest?.removed && newest.until <= until) return undefined;
  return (await read(`${history}&before=${until + 1}`)).versions[0]?.at;
}

/** Undo the removal of entries that were removed together, up to revision `until`. */
export const restoreAll = (entries, until) => restoreEach(entries, ({path}) => lastSeen(path, until), true);
