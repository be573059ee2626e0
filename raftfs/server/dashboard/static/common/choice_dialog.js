// A dialog with a question and a button for each choice.

import {historySettled, showDialog} from "./dialogs.js";
import {make} from "./dom.js";

let dialogCount = 0;

/** Return the chosen value, or "" if the dialog is dismissed. `choices` are [value, label] pairs, the default first.
 *  `details` is an element to show below the text. */
export function askChoice(title, text, choices, details = null) {
  const id = `choice-${++dialogCount}`;
  const dialog = make("dialog", {"aria-labelledby": id, "aria-describedby": `${id}-text`}, make("form", {method: "dialog"},
    make("h2", {id}, title), make("p", {id: `${id}-text`}, text), details,
    make("div", {class: "buttons"}, ...choices.map(([value, label], i) => make("button", {value, class: i ? null : "main", autofocus: !i}, label)))));
  document.body.append(dialog);
  showDialog(dialog);
  return new Promise(resolve => dialog.addEventListener("close", async () => {
    dialog.remove();
    await historySettled();
    resolve(dialog.returnValue);
  }));
}
