// The version history of a path, with buttons to preview, download or restore each version.

import {encodePath, getJson} from "../api/client.js";
import {byAuthor} from "../common/authors.js";
import {showDialog} from "../common/dialogs.js";
import {byId, make, nameElement} from "../common/dom.js";
import {downloadLink} from "../files/download.js";
import {formatBytes, formatTime} from "../common/format.js";
import {tryOrNotify} from "../common/notifications.js";
import {restore} from "./restore.js";
import {hasRole} from "../api/permissions.js";
import {showVersion} from "./version_dialog.js";

const PAGE_VERSIONS = 20;

function describeEnd(version) {
  if (version.ended_ms === null) return "current version";
  return `${version.removed ? "deleted" : "replaced"} ${formatTime(version.ended_ms)}`;
}

function describeLock({mode, retain_until_ms, legal_hold}) {
  const parts = [mode && `${mode} mode until ${formatTime(retain_until_ms)}`, legal_hold && "legal hold"];
  return `Locked: ${parts.filter(Boolean).join(", ")}`;
}

/** History belongs to a path, so the versions from before a move are in the history of the earlier one. */
function arrivalNote({moved_from, moved_by}) {
  if (!moved_from) return make("span", {class: "soft"}, "moved or restored here", byAuthor(moved_by), "; earlier versions stay at the path that they had");
  return make("span", {class: "soft"}, "moved here", byAuthor(moved_by), "; earlier versions are at ",
    make("button", {class: "name-button", onclick: () => showHistoryDialog(moved_from)}, nameElement(moved_from)));
}

function versionRow(version, restoreVersion) {
  const when = formatTime(version.modified_ms), isFile = version.type === "file", label = verb => `${verb} the version from ${when}`;
  return make("li", {},
    make("div", {}, make("b", {}, when), byAuthor(version.author),
      make("span", {class: "soft"}, `${isFile ? formatBytes(version.size) : "folder"}, ${describeEnd(version)}`, byAuthor(version.ended_by)),
      version.version_id ? make("span", {class: "soft version-id"}, "Version ID ", make("code", {}, version.version_id)) : null,
      version.since > version.revision ? arrivalNote(version) : null,
      version.object_lock ? make("span", {class: "soft"}, describeLock(version.object_lock)) : null),
    make("span", {class: "buttons"},
      isFile ? make("button", {"aria-label": label("Preview"), onclick: () => showVersion(version)}, "Preview") : null,
      isFile ? make("a", {...downloadLink(version.path, version.at), class: "button", "aria-label": label("Download")}, "Download") : null,
      version.until === null || !hasRole("writer", version.path) ? null
        : make("button", {"aria-label": label("Restore"), onclick: () => restoreVersion(version)}, "Restore")));
}

/** Create the paginated list of versions, newest first. `restored` is called after a version has been restored. */
async function versionList(path, restored = () => {}) {
  const list = make("ol", {class: "versions"}), more = make("button", {onclick: () => tryOrNotify("Could not load older versions", load)}, "Older versions");
  let before = null;
  async function restoreVersion(version) {
    if (!await restore(version, {isVersion: true})) return;
    before = null;
    list.replaceChildren();
    await tryOrNotify("Could not load the history", load);
    restored();
  }
  async function load() {
    const page = await getJson(`v1/history${encodePath(path)}?limit=${PAGE_VERSIONS}${before === null ? "" : `&before=${before}`}`);
    list.append(...page.versions.map(version => versionRow(version, restoreVersion)));
    before = page.next;
    more.hidden = before === null;
  }
  await load();
  return make("div", {}, list, make("footer", {}, more));
}

export async function versionsSection({path}) {
  if (path === "/") return null;
  return make("section", {}, make("h3", {}, "Version history"), await versionList(path));
}

export function showHistoryDialog(path) {
  const dialog = byId("history"), address = location.href;
  return tryOrNotify("Could not load the history", async () => {
    byId("versions").replaceChildren(await versionList(path, () => dialog.close()));
    byId("history-title").textContent = `Version history of ${path}`;
    if (dialog.open) byId("history-close").focus(); // the link that had the focus is gone
    else if (location.href === address) showDialog(dialog);
  });
}

byId("history-close").addEventListener("click", () => byId("history").close());
