// A text to copy, such as a new token, with a button for it.

import {copyText} from "./clipboard.js";
import {make} from "./dom.js";
import {attempt} from "./notifications.js";

export function copyField(label, text) {
  const field = make("input", {id: "secret", "aria-label": label, readonly: true, value: text, onfocus: () => field.select()});
  const copy = make("button", {type: "button", onclick: () => attempt("Could not copy", async () => {
    await copyText(text);
    copy.textContent = "Copied";
  })}, "Copy");
  return make("div", {class: "fields"}, field, copy);
}
