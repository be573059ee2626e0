// Restores deleted entries and earlier versions.

import {encodePath, ApiError, getJson, request} from "../api/client.js";
import {statEntry} from "../files/listing.js";
import {tryOrNotify, notify, notifyDone} from "../common/notifications.js";
import {baseName, isInside, join, pathWithSuffix} from "../api/paths.js";
import {getRetained} from "./pruned_entries.js";
import {mayDeleteDirectory, resolveRestoreConflict} from "./restore_conflicts.js";
import {outermost, removeOperation, transact} from "../api/transactions.js";

const CONCURRENCY = 4;
const DAY_S = 86400;

const undelete = params => request("POST", "v1/undelete", {json: params});

/** Restore an entry and any missing parents. Return the entry, or null if the path is taken. Its `restoredAt` is the
 *  revision of the restore, or 0 if that took several requests. */
async function undeleteIfAbsent(params) {
  let rejection; // it says whether the history was pruned for space
  try {
    const response = await undelete({...params, parents: true});
    return {...await response.json(), restoredAt: Number(response.headers.get("Raftfs-Revision"))};
  } catch (error) {
    if (error.code === "already_exists") return null;
    if (error.code !== "pruned" || params.revision === undefined) throw error;
    rejection = error;
  }
  const {from, to = from, revision} = params, missing = [];
  try {
    if (!await undeleteRetained(from, to, revision, missing)) return null;
  } catch (error) {
    throw error.code === "pruned" ? rejection : error;
  }
  if (missing.length) notify(`Not restored, because the history no longer has that version: ${missing.join(", ")}`, {bad: true});
  return {...await statEntry(to), restoredAt: 0};
}

/** Restore a directory entry by entry, and add those that were pruned to `missing`. Return false if `to` is taken. */
async function undeleteRetained(from, to, revision, missing) {
  const {entries: [{metadata}]} = await getRetained(`v1/export?path=${encodeURIComponent(from)}&limit=1&revision=${revision}`);
  try {
    await transact([{op: "mkdir", path: to, parents: true}, ...Object.keys(metadata).length ? [{op: "metadata", path: to, metadata}] : []]);
  } catch (error) {
    if (error.code === "already_exists") return false;
    throw error;
  }
  for (let query = `revision=${revision}`; query;) {
    const page = await getRetained(`v1/dirs${encodePath(from)}?${query}`);
    missing.push(...page.pruned.map(entry => entry.path));
    for (const {path, type} of page.entries) {
      const target = join(to, baseName(path));
      try {
        await undelete({from: path, to: target, revision});
      } catch (error) {
        if (error.code !== "pruned") throw error;
        // A directory that has lost all its files is left out, because S3 would list it as a key.
        const isLost = type === "file" || !(await findFiles(path, revision)).hasRetained;
        if (isLost || !await undeleteRetained(path, target, revision, missing)) missing.push(path);
      }
    }
    query = page.next && `cursor=${encodeURIComponent(page.next)}`;
  }
  return true;
}

/** Delete restored entries again. Ask before deleting a directory that has changed since. */
async function undoRestore(entries) {
  const toDelete = [];
  for (const entry of outermost(entries)) {
    if (entry.type === "directory") {
      const inside = entries.filter(({path}) => isInside(path, entry.path));
      const last = Math.max(...inside.map(({restoredAt}) => restoredAt));
      if (!await mayDeleteDirectory(entry, last ? [last] : [], "restored")) continue;
    }
    toDelete.push(entry);
  }
  if (toDelete.length) await transact(toDelete.map(removeOperation));
}

/** Report restored entries. An undo (`isUndo`) cannot itself be undone, which would only delete them again. */
function notifyRestored(entries, isUndo) {
  const undo = () => tryOrNotify("Could not undo the restore", () => undoRestore(entries));
  if (entries.length) notifyDone("Restored", entries[0].path, isUndo ? undefined : undo, entries.length);
}

async function restoreAsCopy(path, type, revision, isUndo) {
  for (let number = 1; ; number++) {
    const found = await undeleteIfAbsent({from: path, revision, to: pathWithSuffix(path, type, "restored", number)});
    if (found) return notifyRestored([found], isUndo);
  }
}

async function replaceWithUndo(path, revision, changed) {
  const response = await undelete({from: path, revision, replace: true});
  const since = Number(response.headers.get("Raftfs-Revision"));
  const undo = () => tryOrNotify(`Could not restore ${path}`, async () => {
    const {versions: [before]} = await getJson(`v1/history${encodePath(path)}?limit=1&before=${since}`);
    if (before?.until !== since) throw new ApiError("the replaced version is no longer in the history");
    await restore(before, {changed, known: [since], isUndo: true});
  });
  notify(`Replaced ${path}`, {undo});
}

/** Return true if a file can be replaced without confirmation, because its history retains the current version. */
async function historyRetainsCurrent(path) {
  const {history_age_s, history_versions} = await getJson("v1/cluster/settings");
  return history_versions > 0 && history_age_s >= DAY_S && (await statEntry(path)).type === "file";
}

/** Restore an entry as of revision `at`, or else the most recently deleted one. Return true on success. An existing
 *  entry is replaced only if the user confirms, or if it existed at the `known` revisions. `isVersion` means that the
 *  user chose among the versions of this path, so a file replaces the current one. */
export async function restore({path, type, at}, {changed = () => {}, known = [], isUndo = false, isVersion = false} = {}) {
  let choice = "";
  const done = await tryOrNotify(`Could not restore ${path}`, async () => {
    const found = await undeleteIfAbsent({from: path, revision: at});
    if (found) {
      choice = "free";
      notifyRestored([found], isUndo);
      return;
    }
    const isSafe = isVersion && type === "file" && await historyRetainsCurrent(path);
    choice = isSafe ? "replace" : await resolveRestoreConflict(path, type, at === undefined ? known : [at, ...known]);
    if (choice === "beside") await restoreAsCopy(path, type, at, isUndo);
    if (choice === "replace") await replaceWithUndo(path, at, changed);
  });
  changed();
  return done && choice !== "";
}

/** Restore an entry of the trash like `undeleteIfAbsent`. A revision would copy a directory that was deleted entry by
 *  entry, and leave the original in the trash, so the last deletion at a path is requested without one. */
async function undeleteFromTrash({path, type, at, until}) {
  const isLast = type === "directory" && at < until - 1 && await lastRevisionOf(path, until) === undefined;
  if (!isLast) return undeleteIfAbsent({from: path, revision: at});
  try {
    return await undeleteIfAbsent({from: path});
  } catch (error) {
    if (error.code !== "pruned") throw error;
    const {hasRetained, hasPruned} = await findFiles(path, at);
    if (!(hasRetained && hasPruned)) throw error; // permanently deleted files stay readable for a while
  }
  return undeleteIfAbsent({from: path, revision: at});
}

/** Return whether the history has retained, and whether it has pruned, any files that were below a directory at `revision`. */
async function findFiles(path, revision) {
  let hasRetained = false, hasPruned = false;
  for (let query = `revision=${revision}`; query;) {
    const page = await getRetained(`v1/dirs${encodePath(path)}?recursive&${query}`);
    hasRetained ||= page.entries.some(({type}) => type === "file");
    hasPruned ||= page.pruned.length > 0;
    if (hasRetained && hasPruned) break;
    query = page.next && `cursor=${encodeURIComponent(page.next)}`;
  }
  return {hasRetained, hasPruned};
}

/** Like `undeleteIfAbsent`, but a directory does not get back the entries that were deleted before it. */
const undeleteAsRemoved = (path, revision) => undeleteIfAbsent({from: path, revision, as_removed: true});

/** Return true if an entry of the trash was deleted as part of `directory`, and is therefore restored with it. */
const isPartOf = (entry, directory) =>
  entry.path.startsWith(`${directory.path}/`) && directory.at < entry.until && entry.until < directory.until;

/** Restore each entry as of the revision that `revisionOf(entry)` returns. Ask about the paths that are taken. */
async function restoreEach(entries, revisionOf, isUndo) {
  const restored = [], conflicts = [];
  async function work(waiting) {
    for (let entry = waiting.pop(); entry; entry = waiting.pop()) {
      const {path} = entry;
      await tryOrNotify(`Could not restore ${path}`, async () => {
        const at = await revisionOf(entry);
        const found = await (isUndo ? undeleteAsRemoved(path, at) : undeleteFromTrash(entry));
        if (found) restored.push(found); else conflicts.push({...entry, at});
      });
    }
  }
  for (let left = entries; left.length;) { // restore a directory before the entries deleted from it earlier
    // Of several entries with the same path, the first one gets it.
    const firstByPath = new Map(left.toReversed().map(entry => [entry.path, entry]));
    const next = outermost(left.filter(entry => firstByPath.get(entry.path) === entry)), waiting = [...next];
    left = left.filter(entry => !next.includes(entry));
    await Promise.all(Array.from({length: CONCURRENCY}, () => work(waiting)));
  }
  for (const entry of conflicts) await restore(entry, {isUndo});
  notifyRestored(restored, isUndo);
}

/** Restore entries from the trash. */
export function restoreDeleted(entries) {
  const directories = entries.filter(({type}) => type === "directory");
  const separate = entries.filter(entry => !directories.some(directory => isPartOf(entry, directory)));
  return restoreEach(separate, entry => entry.at, false);
}

/** Return the last revision at which an entry existed before its removal, up to revision `until`. Return undefined if
 *  the path has been unused since, because the entry is then restored with its original identity. */
async function lastRevisionOf(path, until) {
  const history = `v1/history${encodePath(path)}?limit=1`, {versions: [newest]} = await getJson(history);
  if (newest?.removed && newest.until <= until) return undefined;
  return (await getJson(`${history}&before=${until + 1}`)).versions[0]?.at;
}

/** Undo the deletion of entries that were deleted together, up to revision `until`. */
export const undoDeletion = (entries, until) => restoreEach(entries, ({path}) => lastRevisionOf(path, until), true);
