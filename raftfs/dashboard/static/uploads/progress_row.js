// The line of one file in the panel of uploads.

import {make, nameOf} from "../common/dom.js";
import {bytes} from "../common/format.js";

/** Make a button that asks for the file of an interrupted upload. */
function chooser(upload) {
  const input = make("input", {type: "file", class: "hidden", "aria-label": `Choose ${upload.path} again`,
    onchange: () => { if (input.files.length) upload.goOn(input.files[0]); input.value = ""; }});
  return make("label", {class: "button"}, "Choose file", input);
}

const CHOICES = {
  interrupted: [["Discard", upload => upload.cancel()]],
  sending: [["Cancel", upload => upload.cancel()]],
  asking: [["Skip", upload => upload.cancel()], ["Replace", upload => upload.replace()]],
  failed: [["Retry", upload => upload.again()], ["Cancel", upload => upload.cancel()]],
};

function words({state, sent, file, problem}) {
  if (state === "asking") return "already exists; if you replace it, the old version remains in the history";
  if (state === "failed") return problem;
  if (state === "interrupted") return problem || `interrupted at ${bytes(sent)} of ${bytes(file.size)}; choose the file again to resume`;
  return `${bytes(sent)} of ${bytes(file.size)}${problem ? `, retrying: ${problem}` : ""}`;
}

/** Return {element, update}. Buttons are replaced only if their meaning changes, so that none disappears under a finger. */
export function uploadLine(upload) {
  const text = make("span", {class: "soft"}), buttons = make("span", {class: "buttons"});
  const bar = make("progress", {max: 1, value: 0, "aria-label": `Upload of ${upload.path}`});
  const element = make("li", {}, make("span", {class: "name"}, nameOf(upload.path)), text, bar, buttons);
  let shown = "";
  function update() {
    text.textContent = words(upload);
    bar.value = upload.sent / (upload.file.size || 1);
    if (upload.state === shown) return;
    shown = upload.state;
    element.classList.toggle("bad", shown === "failed");
    bar.hidden = shown !== "sending" && shown !== "interrupted";
    buttons.replaceChildren(...CHOICES[shown].map(([label, run]) =>
      make("button", {"aria-label": `${label} the upload of ${upload.path}`, onclick: () => run(upload)}, label)));
    if (shown === "interrupted") buttons.append(chooser(upload));
  }
  return {element, update};
}
