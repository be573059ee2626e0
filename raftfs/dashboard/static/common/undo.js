// The steps that can be undone on this page, the last one first.

const steps = [];

export const addStep = step => steps.push(step);

/** Remove a step that was undone in another way. Returns true if it was still there. */
export function dropStep(step) {
  const place = steps.lastIndexOf(step);
  if (place >= 0) steps.splice(place, 1);
  return place >= 0;
}

/** Undo the last step. */
export const undoLast = () => steps.pop()?.();
