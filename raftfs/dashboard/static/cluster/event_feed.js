// The list of the latest changes, in the view of the cluster.

import {at, make, nameOf} from "../common/dom.js";
import {isLive, onEvent} from "../api/events.js";
import {bytes, exactly, since} from "../common/format.js";
import {restore} from "../history/restore.js";
import {pathAddress} from "../common/views.js";

const SHOWN_MAX = 100;
const PAINT_MS = 250;

let changes = []; // the newest first
let painting = 0;

function line({change, path, from, type, size, time_ms}) {
  const what = change === "removed" ? nameOf(path) : make("a", {href: pathAddress(path)}, nameOf(path));
  return make("li", {},
    make("time", {class: "soft", datetime: new Date(time_ms).toISOString(), title: exactly(time_ms)}, since(time_ms)),
    make("span", {class: `change ${change}`}, change),
    make("div", {}, what, from ? make("span", {class: "soft"}, " from ", nameOf(from)) : null,
      type === "file" && change !== "removed" ? make("span", {class: "soft"}, ` ${bytes(size)}`) : null),
    change === "removed" ? make("button", {"aria-label": `Restore ${path}`, onclick: () => restore({path, type})}, "Restore") : null);
}

/** Draw the list if it is visible. */
export function showFeed() {
  painting = 0;
  if (!at("events").checkVisibility()) return;
  at("events-state").textContent = isLive() ? "live" : "connecting…";
  at("events").replaceChildren(...changes.map(line));
}

export const startFeed = () => onEvent(event => {
  if (!event.changes?.length) return;
  changes = [...event.changes.map(change => ({...change, time_ms: event.time_ms})).reverse(), ...changes].slice(0, SHOWN_MAX);
  painting ||= setTimeout(showFeed, PAINT_MS);
});
