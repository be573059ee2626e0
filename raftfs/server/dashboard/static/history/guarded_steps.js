// Writes that must not destroy what the user has not seen: undos, and restores that replace an entry.
//
// A step is {path, since, operation, ask}. Its transaction requires that nothing at or below `path` has changed after
// the revision `since`. If something has, `ask(differences)` decides whether the step is sent again, now with the
// revision that was compared. A move also has `askIfTaken()`, which decides that if its target exists.

import {postJson} from "../api/client.js";
import {parseFailure, splitIntoBatches} from "../api/transactions.js";
import {askChoice} from "../common/choice_dialog.js";
import {make, nameElement} from "../common/dom.js";
import {getRetained} from "./pruned_entries.js";

const ATTEMPTS_MAX = 10; // for a path that changes again during each comparison

/** Return the first page of the entries at and below a path. It is empty if they are missing or pruned. */
async function exportTree(path, revision) {
  try {
    return await getRetained(`v1/export?path=${encodeURIComponent(path)}${revision === undefined ? "" : `&revision=${revision}`}`);
  } catch (error) {
    if (!["not_found", "not_a_directory", "pruned"].includes(error.code)) throw error;
    return {entries: [], next: null};
  }
}

const contentKey = ({path, type, chunks, metadata}) => JSON.stringify([path, type, type === "file" && [chunks, metadata]]);

/** Compare a path with its state at a revision. Return null if it does not exist now. `changed` has the paths that are
 *  new or different. If the entries are too many to compare, it has the first page of them, and `more` is true. */
async function compare(path, revision) {
  const [now, then] = await Promise.all([exportTree(path), exportTree(path, revision)]);
  if (!now.entries.length) return null;
  const isComparable = now.next === null && then.next === null;
  const earlier = isComparable ? then.entries : [];
  const earlierKeys = new Set(earlier.map(contentKey));
  const paths = new Set(now.entries.map(entry => entry.path));
  const {type} = now.entries[0];
  return {
    type,
    revision: now.revision,
    changed: now.entries.filter(entry => !earlierKeys.has(contentKey(entry))).map(entry => entry.path),
    removed: earlier.map(entry => entry.path).filter(each => !paths.has(each)),
    more: now.next !== null && type === "directory",
  };
}

/** Like `askChoice`, with a list of paths below the text. */
export const askAboutPaths = (title, text, paths, choices) => askChoice(title, text, choices,
  make("ul", {class: "going", tabindex: 0}, paths.map(path => make("li", {}, nameElement(path)))));

/** Update a step whose condition has failed. Return false to drop it. */
async function reconsider(step) {
  const differences = await compare(step.path, step.since);
  if (!differences) return step.ask(null);
  const seen = JSON.stringify({...differences, revision: 0});
  if (seen !== step.confirmed && !await step.ask(differences)) return false;
  step.confirmed = seen;
  step.compared = differences.revision;
  return true;
}

/** Apply steps in order, in as few transactions as possible. Call `done(steps, revision)` after each one. A step's
 *  `compared`, if set, has replaced `since` in its condition. Throws ApiError. */
export async function applySteps(steps, done) {
  const left = [...steps];
  let count = left.length; // the steps to try next
  let attempts = 0;
  while (left.length) {
    const [batch] = splitIntoBatches(left.slice(0, count));
    count = left.length;
    try {
      const conditions = batch.map(({path, since, compared = since}) => ({path, unchanged_since: compared}));
      const {revision} = await postJson("v1/transactions", {if: conditions, do: batch.map(step => step.operation)});
      done(left.splice(0, batch.length), revision);
      attempts = 0;
    } catch (error) {
      const {index, reason = error.message} = parseFailure(error);
      error.message = reason;
      if (index > 0) {
        count = index; // the steps before it may be what makes it possible
        continue;
      }
      if (!["precondition_failed", "already_exists"].includes(error.code) || ++attempts > ATTEMPTS_MAX) throw error;
      if (await (error.code === "already_exists" ? left[0].askIfTaken() : reconsider(left[0]))) continue;
      left.shift();
      attempts = 0;
    }
  }
}
