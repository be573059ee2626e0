// The page's undo stack.

const steps = [];
let running = Promise.resolve();

export const pushUndoStep = step => steps.push(step);

/** Remove a step that was undone by other means. Return true if it was still on the stack. */
export function removeUndoStep(step) {
  const index = steps.lastIndexOf(step);
  if (index >= 0) steps.splice(index, 1);
  return index >= 0;
}

/** Run a step once, after those that are still running: it may depend on their results. */
export function runUndoStep(step) {
  if (removeUndoStep(step)) running = running.then(step).catch(reportError);
}

export const undoLast = () => runUndoStep(steps.at(-1));
