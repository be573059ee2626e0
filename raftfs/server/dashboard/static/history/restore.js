// Restores deleted entries and earlier versions.

import {encodePath, ApiError, getJson, request} from "../api/client.js";
import {statEntry} from "../files/listing.js";
import {tryOrNotify, notify, notifyDone} from "../common/notifications.js";
import {formatItemCount} from "../common/format.js";
import {baseName, join, pathWithSuffix} from "../api/paths.js";
import {applySteps, askAboutPaths} from "./guarded_steps.js";
import {getRetained} from "./pruned_entries.js";
import {creationStepWithParents, replacementStep, undoOf} from "./undo_steps.js";
import {outermost, transact} from "../api/transactions.js";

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

/** Report restored entries. An undo (`isUndo`) cannot itself be undone, which would only delete them again. */
async function notifyRestored(entries, isUndo) {
  const steps = [];
  for (const {path, restoredAt} of isUndo ? [] : entries) steps.push(await creationStepWithParents(path, restoredAt));
  if (entries.length) notifyDone("Restored", entries[0].path, isUndo ? undefined : undoOf(steps), entries.length);
}

async function restoreAsCopy(path, type, revision, isUndo) {
  for (let number = 1; ; number++) {
    const found = await undeleteIfAbsent({from: path, revision, to: pathWithSuffix(path, type, "restored", number)});
    if (found) return notifyRestored([found], isUndo);
  }
}

/** Return true if a file can be replaced without confirmation, because the history retains the current version. */
async function historyRetainsFiles() {
  const {history_age_s, history_versions} = await getJson("v1/cluster/settings");
  return history_versions > 0 && history_age_s >= DAY_S;
}

/** Decide how to restore an entry of this type at a path that is taken: "replace", "beside" (keep both), or "". */
async function chooseAtTakenPath(path, type, isVersion, {type: presentType, changed, more}) {
  if (!changed.length) return "replace";
  if (isVersion && type === "file" && presentType === "file" && await historyRetainsFiles()) return "replace";
  const replace = presentType === type ? [["replace", "Replace"]] : []; // a file cannot replace a directory
  const text = `Replacing it would delete or change ${more ? "more than " : ""}${formatItemCount(changed.length)}:`;
  return askAboutPaths(`${path} already exists`, text, changed, [["beside", "Keep both"], ...replace, ["", "Cancel"]]);
}

/** Restore an entry whose path is taken. Return false if the user cancels that. */
async function restoreAtTakenPath(path, type, at, {isUndo, isVersion}) {
  let choice = "replace";
  async function ask(differences) {
    if (!differences) throw new ApiError("it was moved or deleted meanwhile; try again");
    choice = await chooseAtTakenPath(path, type, isVersion, differences);
    return choice === "replace";
  }
  const step = {path, since: at, operation: {op: "revert", path, revision: at}, ask};
  await applySteps([step], (_, revision) => {
    const before = type === "file" ? revision - 1 : step.compared ?? at; // a directory takes a revision for each file
    notify(`Replaced ${path}`, {undo: undoOf([replacementStep(path, revision, before)])});
  });
  if (choice === "beside") await restoreAsCopy(path, type, at, isUndo);
  return choice !== "";
}

/** Return the revision from which the last deleted entry at a path is restored. */
async function findInTrash(path) {
  const {versions} = await getJson(`v1/history${encodePath(path)}?removed&recursive`);
  const found = versions.find(version => version.path === path);
  if (!found) throw new ApiError("it exists, and the trash has no recent deletion of it");
  return found.at;
}

/** Restore an entry as of revision `at`, or else the most recently deleted one. Return true on success. Data that is at
 *  the path now is replaced only if the user confirms. `isVersion` means that the user chose among the versions of this
 *  path, so a file replaces the current one. */
export async function restore({path, type, at}, {isUndo = false, isVersion = false} = {}) {
  let isRestored = false;
  await tryOrNotify(`Could not restore ${path}`, async () => {
    const found = await undeleteIfAbsent({from: path, revision: at});
    if (found) await notifyRestored([found], isUndo);
    isRestored = Boolean(found) || await restoreAtTakenPath(path, type, at ?? await findInTrash(path), {isUndo, isVersion});
  });
  return isRestored;
}

/** Restore a deleted entry like `undeleteIfAbsent`. If its deletion took several revisions, `at` would yield a copy and
 *  leave the original in the trash, so the last deletion at the path is requested, provided that it is this one. After
 *  an undo, a directory does not get back the entries that were deleted before it. */
async function undeleteOriginal({path, type, at, until}, isUndo) {
  try {
    if (at < until - 1 && (isUndo || type === "directory")) return await undeleteIfAbsent({from: path, if_removed_by: until, as_removed: isUndo});
  } catch (error) {
    if (error.code === "pruned" && type === "directory") {
      const {hasRetained, hasPruned} = await findFiles(path, at);
      if (!(hasRetained && hasPruned)) throw error; // permanently deleted files stay readable for a while
    } else if (error.code !== "precondition_failed") throw error;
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

/** Return true if an entry of the trash was deleted as part of `directory`, and is therefore restored with it. */
const isPartOf = (entry, directory) =>
  entry.path.startsWith(`${directory.path}/`) && directory.at < entry.until && entry.until < directory.until;

/** Restore entries that existed at revision `at`, and were deleted by revision `until`. Ask about the paths that are taken. */
async function restoreEach(entries, isUndo) {
  const restored = [], conflicts = [];
  async function work(waiting) {
    for (let entry = waiting.pop(); entry; entry = waiting.pop()) {
      await tryOrNotify(`Could not restore ${entry.path}`, async () => {
        const found = await undeleteOriginal(entry, isUndo);
        if (found) restored.push(found); else conflicts.push(entry);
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
  await notifyRestored(restored, isUndo);
}

/** Restore entries from the trash. */
export function restoreDeleted(entries) {
  const directories = entries.filter(({type}) => type === "directory");
  const separate = entries.filter(entry => !directories.some(directory => isPartOf(entry, directory)));
  return restoreEach(separate, false);
}

export const undoDeletion = entries => restoreEach(entries, true);
