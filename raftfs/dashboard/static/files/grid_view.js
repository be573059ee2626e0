// The button that shows the files as a list or as a grid of tiles. The browser remembers the choice. Until there is one, directories
// that are mostly pictures are a grid.

import {itemName} from "../api/client.js";
import {at, icon, make} from "../common/dom.js";
import {kindOf} from "./file_kinds.js";

const ITEM = itemName("raftfs-tiles");
const PICTURES_MIN = 6;
const MOSTLY = 0.7;
const grid = at("entries");
const button = make("button", {id: "tiled", class: "quiet"});

/** Return true if the files are shown as tiles. */
export const isTiled = () => grid.classList.contains("tiles");

function show(tiled) {
  grid.classList.toggle("tiles", tiled);
  const label = tiled ? "List view" : "Grid view";
  button.replaceChildren(icon(tiled ? "list" : "grid"));
  button.setAttribute("aria-label", label);
  button.title = label;
}

/** Show a directory as it suits its entries, unless the user has chosen. */
export function suitEntries(entries) {
  if (localStorage.getItem(ITEM) !== null) return;
  const files = entries.filter(({type}) => type === "file"), pictures = files.filter(entry => kindOf(entry) === "picture").length;
  show(pictures >= PICTURES_MIN && pictures >= MOSTLY * files.length);
}

/** Offer the button. `changed` is called when the files have to be drawn anew. */
export function startTiles(changed) {
  at("about").before(button);
  show(localStorage.getItem(ITEM) === "true");
  button.addEventListener("click", () => {
    show(!isTiled());
    localStorage.setItem(ITEM, isTiled());
    changed();
  });
}
