// A dialog with a question and a few answers.

import {settled, showDialog} from "./dialogs.js";
import {make} from "./dom.js";

let asked = 0;

/** Ask, and return the value of the chosen answer; "" if the dialog was closed. `choices`: [value, label], the main one first. */
export function choose(title, text, choices) {
  const id = `choice-${++asked}`;
  const dialog = make("dialog", {"aria-labelledby": id, "aria-describedby": `${id}-text`}, make("form", {method: "dialog"},
    make("h2", {id}, title), make("p", {id: `${id}-text`}, text),
    make("div", {class: "buttons"}, ...choices.map(([value, label], i) => make("button", {value, class: i ? null : "main"}, label)))));
  document.body.append(dialog);
  showDialog(dialog);
  return new Promise(resolve => dialog.addEventListener("close", async () => {
    dialog.remove();
    await settled();
    resolve(dialog.returnValue);
  }));
}
