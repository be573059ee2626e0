// Dialogs, and what else covers the page. Back closes the open one and leaves the page as it is: while there is one, the browser's
// history has one more entry, with the same address.
//
// Going back is asynchronous, and the address can change meanwhile, for example through a rename. The page therefore
// corrects the address afterwards, without reloading anything.

import {at, make} from "./dom.js";

let address = location.href; // of what the page shows
let below = 0; // marks the entry below the one for dialogs; 0: there is none
let leaving = false; // the entry for dialogs is being removed
let last = history.state; // of the entry before the present one was opened
const covers = []; // functions that close what else covers the page

const openDialogs = () => [...document.querySelectorAll("dialog[open]:not(#login)")];

function addEntry() {
  below = Date.now();
  history.replaceState({...history.state, below}, "");
  history.pushState({above: below}, "");
}

const isCovered = () => openDialogs().length + covers.length > 0;

function leave() {
  if (!below || leaving || isCovered()) return;
  leaving = true;
  history.back();
}

/** Let Back call `close`, as something covers the page that is no dialog. */
export function cover(close) {
  covers.push(close);
  if (!below) addEntry();
}

/** Call this when it was closed. */
export function uncover(close) {
  if (!covers.includes(close)) return;
  covers.splice(covers.indexOf(close), 1);
  leave();
}

function closed(dialog, notices) {
  at("notices").append(...notices.children);
  notices.remove();
  leave();
}

/** Show a dialog. The rest of the page is out of reach while it is open, so notices appear in the dialog. */
export function showDialog(dialog) {
  const notices = make("div", {class: "notices", role: "status"});
  dialog.append(notices);
  dialog.addEventListener("close", () => closed(dialog, notices), {once: true});
  dialog.showModal();
  if (!below) addEntry();
}

/** Wait until the browser's history is again as it was before the last dialog. Addresses can only change then. */
export const settled = () => leaving ? new Promise(resolve => addEventListener("popstate", resolve, {once: true})) : Promise.resolve();

/** Close everything, as another page is shown. The login stays. */
export function closeDialogs() {
  if (!leaving) below = 0;
  for (const dialog of openDialogs()) dialog.close();
  for (const close of [...covers]) close();
}

/** Let the page have another address, without an entry in the browser's history. */
export function replaceAddress(to) {
  history.replaceState(history.state, "", to);
  address = location.href;
}

addEventListener("popstate", ({state}) => {
  const before = last;
  last = state;
  if (!below || state?.below !== below) {
    address = location.href;
    // A link in a dialog has left its entry behind. It shows nothing of its own, so go on in the same direction.
    if (state?.above && !below) history.go(before?.below === state.above ? 1 : -1);
    return;
  }
  below = 0;
  if (location.href !== address) history.replaceState(null, "", address); // it was changed while the dialog was open
  const dialog = openDialogs().at(-1);
  if (!leaving && dialog) dialog.close();
  else if (!leaving) covers.at(-1)?.();
  leaving = false;
  if (isCovered()) addEntry();
});
