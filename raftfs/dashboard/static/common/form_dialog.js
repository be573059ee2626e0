// A dialog that asks for a name. The typed text stays until it is accepted or cancelled: no click beside it and no error
// loses it.

import {showDialog} from "./dialogs.js";
import {make, readable} from "./dom.js";
import {notify} from "./notifications.js";

let asked = 0;

/** Show a dialog with a form. `take` is called when it is submitted. If that throws, the dialog shows the error and stays open. Without
 *  `take`, the dialog only tells something. */
export function askForm(title, button, take, ...fields) {
  const id = `form-${++asked}`, problem = make("p", {class: "problem", role: "alert", hidden: true});
  const before = document.activeElement;
  let busy = false;
  async function onsubmit(event) {
    event.preventDefault();
    if (busy) return;
    busy = true;
    problem.hidden = true;
    try {
      await take?.();
      dialog.close();
    } catch (error) {
      if (!dialog.open) notify(`${title}: ${error.message}`, {bad: true}); // it was cancelled meanwhile
      problem.textContent = readable(error.message);
      problem.hidden = false;
    } finally {
      busy = false;
    }
  }
  const dialog = make("dialog", {"aria-labelledby": id, class: "form", onclose() { dialog.remove(); if (before?.isConnected) before.focus(); }},
    make("form", {onsubmit}, make("h2", {id}, title), ...fields, problem, make("div", {class: "buttons"},
      take && make("button", {type: "button", onclick: () => dialog.close()}, "Cancel"), make("button", {class: "main"}, button))));
  document.body.append(dialog);
  showDialog(dialog);
}

/** Ask for a name; `take(name)` may throw an error, which is shown. */
export function askName(title, button, value, take) {
  const field = make("input", {"aria-label": title, value, required: true, autocomplete: "off", spellcheck: "false", enterkeyhint: "done"});
  askForm(title, button, () => take(field.value), field);
  // Select the name without its ending, which is changed most often.
  const dot = value.lastIndexOf(".");
  field.focus();
  field.setSelectionRange(0, dot > 0 ? dot : value.length);
}
