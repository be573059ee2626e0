// Tells the parts of the page that show figures of a whole tree, such as its size, when they are out of date.

import {onStatus} from "../cluster/status.js";
import {isLive, onEvent} from "./events.js";
import {isInside} from "./paths.js";

const DELAY_MS = 1000; // a busy directory is reloaded at most this often

const listeners = [];
let changedPaths = new Set();
let timer = 0;
let lastRevision = null;

/** Call `listener(hasChanged)` after changes. `hasChanged(path)` is true if anything at or below a path may differ. */
export const onTreesChanged = listener => listeners.push(listener);

function report() {
  const paths = [...changedPaths];
  changedPaths = new Set();
  timer = 0;
  const hasChanged = tree => paths.some(path => isInside(path, tree) || isInside(tree, path));
  for (const listener of listeners) listener(hasChanged);
}

function noteChange(path) {
  changedPaths.add(path);
  timer ||= setTimeout(report, DELAY_MS);
}

export function watchTrees() {
  onEvent(event => {
    if (event.begin !== undefined) noteChange("/"); // the stream may have a gap
    for (const {path, from} of event.changes ?? []) {
      noteChange(path);
      if (from) noteChange(from);
    }
  });
  onStatus(({revision}) => {
    if (!isLive() && lastRevision !== null && revision !== lastRevision) noteChange("/");
    lastRevision = revision;
  });
}
