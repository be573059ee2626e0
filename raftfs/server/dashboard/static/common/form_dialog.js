// Form dialogs. Input is retained until it is accepted or cancelled, even after an error or a click outside the dialog.

import {keepOpen, showDialog} from "./dialogs.js";
import {make, escapeInvisible} from "./dom.js";

let dialogCount = 0;

/** Show a form in a dialog, and call `submit` when it is submitted. If `submit` throws, the dialog shows the error and
 *  stays open. It cannot be closed while `submit` runs, because a request that was sent cannot be taken back. Without
 *  `submit`, the dialog is only informational. */
export function showForm(title, button, submit, ...fields) {
  const id = `form-${++dialogCount}`;
  const opener = document.activeElement;
  const problem = make("p", {class: "problem", role: "alert", hidden: true});
  const status = make("span", {class: "waiting-note soft", role: "status"});
  const cancelButton = make("button", {type: "button", onclick: () => dialog.close()}, "Cancel");
  const submitButton = make("button", {class: "main"}, button);

  function showWaiting(on) {
    keepOpen(dialog, on);
    cancelButton.disabled = on;
    status.textContent = on ? "Waiting for the cluster…" : "";
    for (const field of fields.flat()) if (field instanceof Element) field.inert = on;
  }

  function showError(error) {
    problem.textContent = escapeInvisible(error.message);
    problem.hidden = false;
    if (error.mayBeApplied) cancelButton.textContent = "Close";
  }

  async function onsubmit(event) {
    event.preventDefault();
    const focused = document.activeElement;
    problem.hidden = true;
    submitButton.focus();
    showWaiting(true);
    try {
      await submit?.();
      dialog.close();
    } catch (error) {
      showWaiting(false);
      showError(error);
      (dialog.querySelector("[aria-invalid]") ?? focused).focus();
    }
  }

  function onclose() {
    dialog.remove();
    if (opener?.isConnected) opener.focus();
  }

  const dialog = make("dialog", {"aria-labelledby": id, class: "form", onclose},
    make("form", {onsubmit}, make("h2", {id}, title), ...fields, problem,
      make("div", {class: "buttons"}, status, submit ? cancelButton : null, submitButton)));
  document.body.append(dialog);
  showDialog(dialog);
}

/** Prompt for a name. An error thrown by `submit(name)` is shown in the dialog. */
export function askName(title, button, value, submit) {
  const field = make("input", {"aria-label": title, value, required: true, autocomplete: "off", spellcheck: "false", enterkeyhint: "done"});
  showForm(title, button, () => submit(field.value), field);
  // Select the name without its extension, which rarely changes.
  const dot = value.lastIndexOf(".");
  field.focus();
  field.setSelectionRange(0, dot > 0 ? dot : value.length);
}
