// Notifications at the edge of the window. Each one expires, but not while it is hovered or focused.

import {byId, icon, make} from "./dom.js";
import {formatItemCount} from "./format.js";
import {pushUndoStep, removeUndoStep, runUndoStep} from "./undo.js";

const VISIBLE_MS = 7000;
const VISIBLE_WITH_ACTION_MS = 20000;

const latestByVerb = new Map(); // verb → its latest notification and undo functions

/** Show a notification and return {notice, step}. `action` ({label, run}) adds a button. `undo` adds an Undo button and
 *  a Ctrl+Z step, which outlives the notification. `bad` marks an error. */
export function notify(text, {action, undo, bad = false} = {}) {
  const close = () => notice.remove();
  const notice = make("div", {class: bad ? "notice bad" : "notice"}, make("span", {}, text));
  const step = undo && (() => { close(); return undo(); });
  if (undo) pushUndoStep(step);
  const offered = undo ? {label: "Undo", run: () => runUndoStep(step)} : action;
  if (offered) notice.append(make("button", {onclick() { close(); offered.run(); }}, offered.label));
  notice.append(make("button", {class: "quiet", "aria-label": "Close", onclick: close}, icon("close")));
  (Array.from(document.querySelectorAll("dialog[open] > .notices")).at(-1) ?? byId("notices")).append(notice);
  const expire = () => notice.matches(":hover, :focus-within") ? setTimeout(expire, VISIBLE_MS) : close();
  setTimeout(expire, offered ? VISIBLE_WITH_ACTION_MS : VISIBLE_MS);
  return {notice, step};
}

/** Report a completed action, such as "Deleted", with the entry's name or the number of entries, and offer `undo` if
 *  given. Further actions of the same kind are merged into the notification while it is visible. */
export function notifyDone(what, name, undo, entries = 1) {
  const last = latestByVerb.get(what), isSame = last?.notice.isConnected && Boolean(last.undos[0]) === Boolean(undo);
  const merges = isSame && !last.notice.matches(":focus-within");
  if (merges) {
    last.notice.remove();
    removeUndoStep(last.step);
  }
  const undos = [undo, ...(merges ? last.undos : [])]; // newest first
  const number = entries + (merges ? last.number : 0);
  const run = async () => { for (const each of undos) await each(); };
  latestByVerb.set(what, {...notify(`${what} ${number === 1 ? name : formatItemCount(number)}`, {undo: undo && run}), undos, number});
}

/** Call `run`, and show a notification that starts with `what` ("Could not …") if it throws. Return true on
 *  success. */
export async function tryOrNotify(what, run) {
  try {
    await run();
    return true;
  } catch (error) {
    const subject = error.mayBeApplied ? what.replace("Could not", "Tried to") : what;
    notify(`${subject}: ${error.message}`, {bad: true});
    return false;
  }
}
