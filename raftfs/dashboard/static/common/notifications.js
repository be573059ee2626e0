// Short messages at the edge of the window. Each disappears by itself, but not while the user points at it or has its focus.

import {at, icon, make} from "./dom.js";
import {entriesText} from "./format.js";
import {addStep, dropStep} from "./undo.js";

const STAY_MS = 7000;
const STAY_WITH_ACTION_MS = 20000;

const done = new Map(); // action → its last notice, and the functions that undo it

/** Show a notice. `action`: {label, run}, a button. `undo`: a function for a button and for Ctrl+Z, which works after the
 *  notice has disappeared, too. `bad`: it is an error. Returns the notice. */
export function notify(text, {action, undo, bad = false} = {}) {
  const close = () => notice.remove();
  const notice = make("div", {class: bad ? "notice bad" : "notice"}, make("span", {}, text));
  const step = undo && (() => { close(); return undo(); });
  if (undo) addStep(step);
  const offered = undo ? {label: "Undo", run: () => { if (dropStep(step)) step(); }} : action;
  if (offered) notice.append(make("button", {onclick() { close(); offered.run(); }}, offered.label));
  notice.append(make("button", {class: "quiet", "aria-label": "Close", onclick: close}, icon("close")));
  (Array.from(document.querySelectorAll("dialog[open] > .notices")).at(-1) ?? at("notices")).append(notice);
  const leave = () => notice.matches(":hover, :focus-within") ? setTimeout(leave, STAY_MS) : close();
  setTimeout(leave, offered ? STAY_WITH_ACTION_MS : STAY_MS);
  return {notice, step};
}

/** Show that something was done, such as "Deleted", with the name of one entry or the number of several, and offer `undo` if
 *  there is one. Further actions of the same kind use the same notice while it is visible. */
export function notifyDone(what, name, undo, entries = 1) {
  const last = done.get(what), isSame = last?.notice.isConnected && Boolean(last.undos[0]) === Boolean(undo);
  const joins = isSame && !last.notice.matches(":focus-within");
  if (joins) {
    last.notice.remove();
    dropStep(last.step);
  }
  const undos = [undo, ...(joins ? last.undos : [])]; // the last one first
  const number = entries + (joins ? last.number : 0);
  const run = async () => { for (const each of undos) await each(); };
  done.set(what, {...notify(`${what} ${number === 1 ? name : entriesText(number)}`, {undo: undo && run}), undos, number});
}

/** Do something, and show a notice if it fails. Returns true if it succeeded. */
export async function attempt(what, run) {
  try {
    await run();
    return true;
  } catch (error) {
    notify(`${what}: ${error.message}`, {bad: true});
    return false;
  }
}
