// The keys for the whole page. A key that is held down acts once, except for moving and typing.

import {at} from "./dom.js";
import {undoLast} from "./undo.js";

const ACTING = ["Delete", "Enter", "F2", "z"];
const MOVING = ["ArrowDown", "ArrowUp", "PageDown", "PageUp", "Home", "End"];

function stopRepeat(event) {
  const types = event.target.matches("textarea") || (event.key !== "Enter" && event.target.matches("input"));
  if (!event.repeat || types || !ACTING.includes(event.key)) return;
  event.preventDefault();
  event.stopPropagation();
}

/** Begin in the list with a key that nothing else on the page uses. Return false if it is not for the list. */
function enterList({key, target, altKey, ctrlKey, metaKey, defaultPrevented}) {
  const isLetter = key.length === 1 && key !== " ", link = document.querySelector('#rows a[tabindex="0"]');
  if (defaultPrevented || altKey || ctrlKey || metaKey || !(isLetter || MOVING.includes(key)) || !link?.checkVisibility()) return false;
  if (!target.matches("body, a, button") || target.closest("#rows, [popover]")) return false;
  link.focus();
  // From the last entry, the search for a letter goes on with the first one. An arrow only leads into the list.
  const keys = isLetter ? ["End", key] : key.startsWith("Arrow") ? [] : [key];
  for (const each of keys) document.activeElement.dispatchEvent(new KeyboardEvent("keydown", {key: each, bubbles: true, cancelable: true}));
  return true;
}

function act(event) {
  if (event.target.matches("input:not([type=checkbox]), textarea") || document.querySelector("dialog[open]")) return;
  const {key} = event, withControl = event.ctrlKey || event.metaKey;
  if (withControl && key === "z" && !event.shiftKey) undoLast();
  else if (key === "/" && !withControl && at("search").checkVisibility()) at("search").focus();
  else if (!enterList(event)) return;
  event.preventDefault();
}

export function startKeys() {
  addEventListener("keydown", stopRepeat, {capture: true});
  addEventListener("keydown", act);
}
