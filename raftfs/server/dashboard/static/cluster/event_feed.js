// The list of recent changes in the cluster view.

import {byAuthor} from "../common/authors.js";
import {byId, make, nameElement} from "../common/dom.js";
import {isLive, onEvent} from "../api/events.js";
import {formatBytes, formatFullTime, formatTimeAgo} from "../common/format.js";
import {updateRelativeTimes} from "../files/entry_row.js";
import {restore} from "../history/restore.js";
import {pathUrl} from "../common/views.js";
import {onStatus, onStatusFailure} from "./status.js";

const SHOWN_MAX = 100;
const PAINT_DELAY_MS = 250;

let changes = []; // newest first
let paintTimer = 0;

function makeRow({change, path, from, type, size, time_ms, author}) {
  const what = change === "removed" ? nameElement(path) : make("a", {href: pathUrl(path)}, nameElement(path));
  return make("li", {},
    make("time", {class: "soft", datetime: new Date(time_ms).toISOString(), title: formatFullTime(time_ms)}, formatTimeAgo(time_ms)),
    make("span", {class: `change ${change}`}, change),
    make("div", {}, what, from ? make("span", {class: "soft"}, " from ", nameElement(from)) : null,
      type === "file" && change !== "removed" ? make("span", {class: "soft"}, ` ${formatBytes(size)}`) : null,
      make("span", {class: "soft"}, byAuthor(author))),
    change === "removed" ? make("button", {"aria-label": `Restore ${path}`, onclick: () => restore({path, type})}, "Restore") : null);
}

function showState() {
  byId("events-state").textContent = isLive() ? "live" : "connecting…";
  updateRelativeTimes(byId("events"));
}

export function showFeed() {
  paintTimer = 0;
  if (!byId("events").checkVisibility()) return;
  byId("events").replaceChildren(...changes.map(makeRow));
  showState();
}

function addChanges(event) {
  if (!event.changes?.length) return;
  changes = [...event.changes.map(change => ({...change, time_ms: event.time_ms})).reverse(), ...changes].slice(0, SHOWN_MAX);
  paintTimer ||= setTimeout(showFeed, PAINT_DELAY_MS);
}

export function startFeed() {
  onEvent(addChanges);
  onStatus(showState);
  onStatusFailure(showState);
}
