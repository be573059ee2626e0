// The steps that reverse a change (see guarded_steps.js). In each, `since` is the revision that the change produced.

import {baseName, parent, pathWithSuffix} from "../api/paths.js";
import {askChoice} from "../common/choice_dialog.js";
import {notifyDone, tryOrNotify} from "../common/notifications.js";
import {statEntry} from "../files/listing.js";
import {applySteps, askAboutPaths} from "./guarded_steps.js";

/** `verb` labels the button that undoes the change although the path has changed again. */
function makeStep(path, since, verb, operation) {
  async function ask(differences) {
    if (!differences) {
      notifyDone("Not undone, because of a later move or deletion:", path);
      return false;
    }
    const {type, changed, removed, more} = differences;
    if (!changed.length && !removed.length) return true; // the later changes were undone too
    const text = more ? "It has too many items to compare. It begins with these:" : "This was added, changed or deleted since:";
    const choices = [["", type === "file" ? "Keep file" : "Keep folder"], ["yes", verb]];
    return askAboutPaths(`${baseName(path)} has changed. Undo anyway?`, text, [...changed, ...removed], choices);
  }
  return {path, since, operation, ask};
}

export const creationStep = (path, since) => makeStep(path, since, "Delete", {op: "remove", path, recursive: true});

/** Like `creationStep`, for a write that may have created missing parents too. */
export async function creationStepWithParents(path, since) {
  const above = parent(path) === "/" ? null : await statEntry(parent(path)).catch(() => null);
  return above?.revision === since ? creationStepWithParents(above.path, since) : creationStep(path, since);
}

/** `before` is a revision at which the path had the replaced entry. */
export const replacementStep = (path, since, before = since - 1) => makeStep(path, since, "Replace", {op: "revert", path, revision: before});

export function moveStep({path, type}, to, since) {
  const operation = {op: "rename", from: to, to: path, parents: true};
  let number = 0;
  async function askIfTaken() {
    const choices = [["yes", "Keep both"], ["", "Cancel"]];
    if (!number && !await askChoice(`${path} already exists`, `If you keep both, ${to} moves back with “(restored)” in its name.`, choices)) return false;
    operation.to = pathWithSuffix(path, type, "restored", ++number);
    return true;
  }
  return {...makeStep(to, since, "Move back", operation), askIfTaken};
}

/** Return the function that undoes changes, newest first, and says what it did. */
export const undoOf = steps => () => tryOrNotify("Could not undo the change", () =>
  applySteps(steps.toSorted((one, other) => other.since - one.since), undone => {
    const {operation} = undone[0];
    notifyDone("Undid the change to", operation.to ?? operation.path, undefined, undone.length);
  }));
