// Dialogs and other overlays. The Back button closes the top one without leaving the page: while one is open, the
// browser's history has an extra entry with the same URL.
//
// Going back is asynchronous, and the URL can change meanwhile, for example through a rename. The page therefore
// corrects the URL afterwards, without reloading anything.

import {byId, make} from "./dom.js";

let currentUrl = location.href;
let baseEntryId = 0; // marks the history entry below the overlays' entry; 0 if there is none
let isPopping = false; // the overlays' history entry is being removed
let previousState = history.state; // the state of the previously active history entry
const overlays = []; // the close function of each overlay that is not a dialog

const openDialogs = () => [...document.querySelectorAll("dialog[open]:not(#login)")];

function pushHistoryEntry() {
  baseEntryId = Date.now();
  history.replaceState({...history.state, below: baseEntryId}, "");
  history.pushState({above: baseEntryId}, "");
}

/** Keep Escape, Back and navigation from closing a dialog, or allow that again. */
export function keepOpen(dialog, on) {
  dialog.setAttribute("closedby", on ? "none" : "closerequest");
  dialog.oncancel = on ? event => event.preventDefault() : null; // for browsers without closedby
}

function dismiss(dialog) {
  if (dialog.getAttribute("closedby") !== "none") dialog.close();
}

const hasOverlay = () => openDialogs().length + overlays.length > 0;

function popHistoryEntry() {
  if (!baseEntryId || isPopping || hasOverlay()) return;
  isPopping = true;
  history.back();
}

/** Register an overlay that is not a dialog, so that Back calls `close`. */
export function addOverlay(close) {
  overlays.push(close);
  if (!baseEntryId) pushHistoryEntry();
}

/** Unregister an overlay after it has closed. */
export function removeOverlay(close) {
  if (!overlays.includes(close)) return;
  overlays.splice(overlays.indexOf(close), 1);
  popHistoryEntry();
}

function onDialogClosed(dialog, notices) {
  byId("notices").append(...notices.children);
  notices.remove();
  popHistoryEntry();
}

/** Show a modal dialog. The rest of the page is inert meanwhile, so notifications appear inside the dialog. */
export function showDialog(dialog) {
  const notices = make("div", {class: "notices", role: "status"});
  dialog.append(notices);
  dialog.addEventListener("close", () => onDialogClosed(dialog, notices), {once: true});
  dialog.showModal();
  if (!baseEntryId) pushHistoryEntry();
}

/** Wait until the history entry of the last dialog has been removed. The URL must not change before that. */
export const historySettled = () => isPopping ? new Promise(resolve => addEventListener("popstate", resolve, {once: true})) : Promise.resolve();

/** Close all overlays before navigating, except those that are kept open. */
export function closeDialogs() {
  if (!isPopping) baseEntryId = 0;
  for (const dialog of openDialogs()) dismiss(dialog);
  for (const close of [...overlays]) close();
}

/** Change the page's URL without adding a history entry. */
export function replaceUrl(to) {
  history.replaceState(history.state, "", to);
  currentUrl = location.href;
}

addEventListener("popstate", ({state}) => {
  const before = previousState;
  previousState = state;
  if (!baseEntryId || state?.below !== baseEntryId) {
    currentUrl = location.href;
    // A link in a dialog left this history entry behind. It has no content, so skip it in the same direction.
    if (state?.above && !baseEntryId) history.go(before?.below === state.above ? 1 : -1);
    return;
  }
  baseEntryId = 0;
  if (location.href !== currentUrl) history.replaceState(null, "", currentUrl); // the URL changed while the dialog was open
  const dialog = openDialogs().at(-1);
  if (!isPopping && dialog) dismiss(dialog);
  else if (!isPopping) overlays.at(-1)?.();
  isPopping = false;
  if (hasOverlay()) pushHistoryEntry();
});
