// The earlier versions of a path, each with buttons to restore or download it.

import {encodePath, read} from "../api/client.js";
import {showDialog} from "../common/dialogs.js";
import {at, icon, make} from "../common/dom.js";
import {downloadLink} from "../files/download.js";
import {bytes, moment} from "../common/format.js";
import {attempt} from "../common/notifications.js";
import {nameIn} from "../api/paths.js";
import {restore} from "./restore.js";
import {may} from "../api/permissions.js";

const PAGE_VERSIONS = 20;

function end(version) {
  if (version.ended_ms === null) return "current version";
  return `${version.removed ? "deleted" : "replaced"} ${moment(version.ended_ms)}`;
}

function item(version, bring) {
  const when = moment(version.modified_ms), isFile = version.type === "file";
  return make("li", {},
    make("div", {}, make("b", {}, when), make("span", {class: "soft"}, `${isFile ? bytes(version.size) : "folder"}, ${end(version)}`)),
    isFile ? make("a", {...downloadLink(version.path, version.at), class: "button", "aria-label": `Download the version from ${when}`}, icon("download")) : null,
    version.until === null || !may("writer", version.path) ? null
      : make("button", {"aria-label": `Restore the version from ${when}`, onclick: () => bring(version)}, "Restore"));
}

/** Make the list of versions, the newest first, with a button for more. `restored` is called after one was restored. */
async function versionList(path, restored = () => {}) {
  const list = make("ol", {class: "versions"}), more = make("button", {onclick: () => attempt("Could not load older versions", load)}, "Older versions");
  let before = null;
  async function bring(version) {
    if (!await restore(version, {isVersion: true})) return;
    before = null;
    list.replaceChildren();
    await attempt("Could not load the history", load);
    restored();
  }
  async function load() {
    const page = await read(`v1/history${encodePath(path)}?limit=${PAGE_VERSIONS}${before === null ? "" : `&before=${before}`}`);
    list.append(...page.versions.map(version => item(version, bring)));
    before = page.next;
    more.hidden = before === null;
  }
  await load();
  return make("div", {}, list, make("footer", {}, more));
}

/** The part of the panel with the history of an entry. */
export async function showVersions({path}) {
  if (path === "/") return null;
  return make("section", {}, make("h3", {}, "Version history"), await versionList(path));
}

/** Open the history of a path. */
export function showHistory(path) {
  const dialog = at("history"), address = location.href;
  at("history-title").textContent = `Version history of ${nameIn(path)}`;
  return attempt("Could not load the history", async () => {
    at("versions").replaceChildren(await versionList(path, () => dialog.close()));
    if (location.href === address) showDialog(dialog);
  });
}

at("history-close").addEventListener("click", () => at("history").close());
