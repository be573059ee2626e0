// Makes buttons and forms act once, and shows that the page is waiting for them. A button that is meant to be clicked
// in quick succession has the attribute data-repeats.

const ACTING_BUTTONS = ":is(button, .button):not([data-repeats])";

export const isWaiting = element => element.hasAttribute("aria-busy");

/** The attribute `disabled` would take the focus away from the button. */
function markWaiting(element, on) {
  const button = element.matches("form") ? element.querySelector("button:not([type=button])") : element;
  element.ariaBusy = on ? "true" : null;
  if (button) button.ariaDisabled = on ? "true" : null;
}

/** Wrap the listener for a button's click or a form's submission. While a promise that it returned is pending, the
 *  element shows that it is waiting, and ignores the event. */
export const actOnce = listener => async event => {
  const element = event.currentTarget;
  if (isWaiting(element)) return event.preventDefault();
  const result = listener.call(element, event);
  if (!(result instanceof Promise) || element.hasAttribute("data-repeats")) return;
  markWaiting(element, true);
  try {
    await result;
  } finally {
    markWaiting(element, false);
  }
};

/** Drop the second click of a double click that involves a button. The first one may have finished already, and put
 *  something else under the pointer: the next file's Delete button, or the confirmation of a question. */
export function ignoreDoubleClicks() {
  let beganOnButton = false;
  function onClick(event) {
    const isOnButton = event.target.closest(ACTING_BUTTONS) !== null;
    if (event.detail <= 1) {
      beganOnButton = isOnButton;
    } else if (beganOnButton || isOnButton) {
      event.preventDefault();
      event.stopPropagation();
    }
  }
  // Its mousedown would move the focus out of a dialog's first field.
  const onMouseDown = event => { if (event.detail > 1) onClick(event); };
  for (const type of ["click", "dblclick"]) addEventListener(type, onClick, {capture: true});
  addEventListener("mousedown", onMouseDown, {capture: true});
}
