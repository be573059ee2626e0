// Moves entries that are dragged onto a directory in the list or in the path above it.

import {moveInto} from "./operations.js";
import {make} from "../common/dom.js";
import {attempt} from "../common/notifications.js";

const KIND = "application/x-raftfs-entries";

let dragged = [];

/** Let the entries in `body` be dragged. `pick(element)` returns the entries that move with the row of an element,
 *  `entryOf(element)` the row's own. */
export function startDragging(body, crumbs, pick, entryOf) {
  function directoryAt(event) {
    if (!event.dataTransfer.types.includes(KIND)) return null;
    const entry = body.contains(event.target) ? entryOf(event.target) : null;
    const path = entry ? entry.type === "directory" && entry.path : event.target.closest?.("#crumbs a")?.dataset.path;
    return path && !dragged.some(each => each.path === path) ? path : null;
  }
  const mark = (event, on) => event.target.closest?.("[role=row], #crumbs a")?.classList.toggle("target", on);

  body.addEventListener("dragstart", event => {
    dragged = pick(event.target);
    event.dataTransfer.setData(KIND, "");
    event.dataTransfer.effectAllowed = "move";
    const ghost = make("div", {class: "ghost"}, dragged.length === 1 ? dragged[0].name : `${dragged.length} items`);
    document.body.append(ghost);
    event.dataTransfer.setDragImage(ghost, -12, -4);
    setTimeout(() => ghost.remove());
  });
  for (const place of [body, crumbs]) {
    place.addEventListener("dragover", event => {
      if (!directoryAt(event)) return;
      event.preventDefault();
      mark(event, true);
    });
    place.addEventListener("dragleave", event => mark(event, false));
    place.addEventListener("drop", event => {
      const directory = directoryAt(event), moving = dragged;
      mark(event, false);
      if (!directory) return;
      event.preventDefault();
      attempt("Could not move the selection", () => moveInto(moving, directory));
    });
  }
}
