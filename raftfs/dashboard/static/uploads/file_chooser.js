// Choosing what to upload: files, or a folder with everything in it. Browsers of phones can choose no folder.

import {at, icon, make} from "../common/dom.js";

/** True if the browser can choose folders, and the user can drop them. */
export const hasFolders = "webkitdirectory" in HTMLInputElement.prototype && !matchMedia("(pointer: coarse)").matches;

const chooseFiles = () => at("picked").click();
const chooseFolder = () => at("picked-folder").click();

/** Make buttons that open the browser's choosers. */
export const chooserButtons = () => [
  make("button", {class: "main", onclick: chooseFiles}, icon("upload"), "Choose files"),
  hasFolders ? make("button", {onclick: chooseFolder}, icon("folder"), "Choose a folder") : null,
];

/** Call `upload([{file, path}])` with what the user chooses, from now on. */
export function startChoosing(upload) {
  for (const chooser of [at("picked"), at("picked-folder")]) {
    chooser.addEventListener("change", () => {
      upload(Array.from(chooser.files, file => ({file, path: file.webkitRelativePath || file.name})));
      chooser.value = "";
    });
  }
  at("pick-files").addEventListener("click", chooseFiles);
  at("pick-folder").addEventListener("click", chooseFolder);
  if (hasFolders) return;
  at("pick").removeAttribute("popovertarget");
  at("pick").addEventListener("click", chooseFiles);
}
