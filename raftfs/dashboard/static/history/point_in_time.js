// A directory as it was at an earlier time Choose a snapshot. All of it can be downloaded and restored. The address has the revision.

import {encodePath, read} from "../api/client.js";
import {preservedTime} from "../api/file_attributes.js";
import {pathLinks} from "../common/breadcrumbs.js";
import {icon, make, nameOf} from "../common/dom.js";
import {downloadLink} from "../files/download.js";
import {bytes, moment} from "../common/format.js";
import {invite} from "../common/empty_state.js";
import {kindOf} from "../files/file_kinds.js";
import {attempt} from "../common/notifications.js";
import {join} from "../api/paths.js";
import {restore} from "./restore.js";
import {home, may} from "../api/permissions.js";

const PAGE_ENTRIES = 1000;
const HOUR_MS = 3600_000;
const EARLIER = {"An hour ago": HOUR_MS, "Yesterday": 24 * HOUR_MS, "A week ago": 7 * 24 * HOUR_MS};

let path = "/";
let revision = ""; // "": none is chosen
let turn = 0; // responses for an earlier address are dropped

/** Return the address of the page that shows a directory as it was. */
export const pastLink = (of, at = "") => `#past/${at}${encodePath(of)}`;

const title = make("h2", {id: "past-title", class: "place"});
const list = make("ul", {class: "versions"});
const more = make("button", {hidden: true}, "Show more");
const time = make("input", {type: "datetime-local", step: 1, "aria-label": "Point in time", required: true});
const snapshots = make("select", {"aria-label": "Snapshot"});
const empty = make("p", {class: "problem soft"}, "This folder was empty at that time.");
const start = invite("history", "Browse this folder's history",
  "Choose a time or a snapshot to view this folder as it was then and to restore files.",
  ...Object.entries(EARLIER).map(([label, ms]) => make("button", {onclick: () => showTime(Date.now() - ms)}, label)));

const goTo = at => { location.hash = pastLink(path, at); };

async function showTime(ms) {
  const find = async () => goTo((await read(`v1/dirs${encodePath(path)}?limit=1&time_ms=${ms}`)).revision);
  if (!await attempt(`Could not load the history of ${path}`, find)) empty.hidden = true;
}

function line(entry) {
  const {name, type, size, modified_ms} = entry, isFile = type === "file";
  return make("li", {}, icon(kindOf(entry)),
    make("div", {}, isFile ? make("b", {}, nameOf(name)) : make("a", {href: pastLink(entry.path, revision)}, nameOf(name)),
      make("span", {class: "soft"}, `${isFile ? `${bytes(size)}, ` : ""}modified ${moment(preservedTime(entry.metadata) ?? modified_ms)}`)),
    make("a", {...downloadLink(entry.path, revision, type), class: "button", "aria-label": `Download ${name}`, title: "Download"},
      icon("download")),
    may("writer", entry.path)
      ? make("button", {"aria-label": `Restore ${name}`, onclick: () => restore({...entry, at: revision}, {isVersion: true})}, "Restore") : null);
}

async function load(query) {
  const mine = turn, page = await read(`v1/dirs${encodePath(path)}?limit=${PAGE_ENTRIES}&${query}`);
  if (mine !== turn) return;
  list.append(...page.entries.map(line));
  empty.hidden = list.children.length > 0 || page.next !== null;
  more.hidden = page.next === null;
  more.onclick = () => attempt("Could not load more items", () => load(`cursor=${encodeURIComponent(page.next)}`));
}

async function readSnapshots() {
  const found = (await read("v1/snapshots")).snapshots;
  snapshots.replaceChildren(make("option", {value: ""}, "Choose a snapshot"),
    ...found.map(({name, revision: of, created_ms}) => make("option", {value: of}, `${name}, ${moment(created_ms)}`)));
  snapshots.value = found.some(snapshot => snapshot.revision === revision) ? revision : "";
  snapshots.hidden = !found.length;
}

function byTime(event) {
  event.preventDefault();
  showTime(new Date(time.value).getTime());
}

snapshots.addEventListener("change", () => goTo(snapshots.value));

export const pastView = make("section", {class: "view"}, make("section", {class: "panel", "aria-labelledby": "past-title"},
  make("header", {}, title, make("span", {class: "space"}),
    make("form", {class: "fields", onsubmit: byTime}, time, make("button", {}, "Show")), snapshots),
  start, empty, list, make("footer", {}, more)));

/** Show the directory in the rest of the address, "12/reports" or "/reports" without a revision. */
export function openPast(rest) {
  const [, at, of] = /^(\d*)(.*)$/s.exec(rest);
  turn += 1;
  revision = at && Number(at);
  path = of && of !== "/" ? join("/", of) : home();
  title.replaceChildren(...pathLinks(path, to => pastLink(to, at)));
  list.replaceChildren();
  start.hidden = at !== "";
  empty.hidden = more.hidden = true;
  attempt("Could not load the snapshots", readSnapshots);
  if (at) attempt(`Could not load the history of ${path}`, () => load(`revision=${at}`));
}

/** The part of the panel for a directory. */
export const showPastLink = ({path: of, type}) => type !== "directory" ? null : make("div", {class: "buttons"},
  make("a", {class: "button", href: `#deleted${encodePath(of)}`}, "Deleted items"), make("a", {class: "button", href: pastLink(of)}, "Folder history"));
