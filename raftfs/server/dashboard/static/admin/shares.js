// The view of share links, public shares and bucket policies.

import {getJson, request} from "../api/client.js";
import {isInside} from "../api/paths.js";
import {grantedPaths, hasAccessControl} from "../api/permissions.js";
import {make, nameElement} from "../common/dom.js";
import {formatTime} from "../common/format.js";
import {emptyState} from "../common/empty_state.js";
import {showForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {ACTION_SEARCH_MS, coversEntry, describeDoubt, fetchPublicAccess, nameSources} from "../files/public_sources.js";
import {describeAudience} from "../files/share_marks.js";
import {fillTable, loadTable, tableView} from "../common/tables.js";
import {pathUrl} from "../common/views.js";

const body = make("tbody");

/** Return the answers for the caller's topmost directories with public shares. Each covers all shares below it. */
function fetchAnswers(shares) {
  const granted = [...new Set(grantedPaths("list"))];
  const tops = granted.filter(path => !granted.some(other => other !== path && isInside(path, other)));
  const needed = tops.filter(top => shares.some(({type, path}) => type === "public" && isInside(path, top)));
  return Promise.all(needed.map(top => fetchPublicAccess(top)));
}

function describeAccess(share, answers) {
  const audience = describeAudience(share);
  if (share.type === "link") return audience;
  const answer = answers.find(({path}) => isInside(share.path, path));
  if (!answer || answer.failure) return `${audience} (unknown whether it is in effect)`;
  return answer.suspended.some(({name}) => name === share.name) ? `suspended (otherwise ${audience})` : audience;
}

function makeRow(share, answers) {
  const {path, maker, created_ms, expires_ms} = share;
  return make("tr", {}, make("th", {scope: "row"}, make("a", {href: pathUrl(path)}, nameElement(path))), make("td", {}, describeAccess(share, answers)),
    make("td", {}, formatTime(created_ms), maker && ` by ${maker}`), make("td", {}, expires_ms === null ? "never" : formatTime(expires_ms)),
    make("td", {}, make("button", {"aria-label": `Revoke the share of ${path}`, onclick: () => askToRevoke(share)}, "Revoke")));
}

const reload = () => loadTable(body, "Could not load the shares", async () => {
  const {shares} = await getJson("v1/shares");
  const answers = await fetchAnswers(shares);
  fillTable(body, shares.map(share => makeRow(share, answers)));
});

/** Say what will keep the share's path public without it. */
function describeRemainder(share, access) {
  const others = access.inEffect.filter(({name}) => name !== share.name);
  const ofEntry = others.filter(coversEntry);
  if (ofEntry.length) return make("p", {class: "warn"}, "It will stay public through ", nameSources(ofEntry), ".");
  if (others.length) return make("p", {class: "warn"}, "Files in it will stay public through ", nameSources(others), ".");
  if (share.type === "link") return null;
  if (!access.isComplete) return make("p", {}, "It is unknown whether something else keeps it public: ", describeDoubt(access), ".");
  if (!hasAccessControl()) return make("p", {}, "Access control is disabled on this cluster, so every client of the HTTP API can still read it.");
  return make("p", {}, "Reading it will require an access token again, or a share link.");
}

async function askToRevoke(share) {
  const {name, path, type, policy} = share;
  const access = await fetchPublicAccess(path, {searchMs: ACTION_SEARCH_MS});
  async function revoke() {
    await request("DELETE", `v1/shares/${encodeURIComponent(name)}`);
    notify(`Revoked the share of ${path}`);
    await reload();
  }
  showForm(`Stop sharing ${path}?`, "Revoke", revoke,
    policy ? make("p", {}, "The bucket policy will be deleted.") : null,
    type === "link" ? make("p", {}, "The share link will stop working. You can create a new one at any time.") : null,
    describeRemainder(share, access));
}

export const sharesView = tableView("shared", "Shared", null, ["Path", "Access", "Created", "Expires", ""], body,
  emptyState("share", "Nothing is shared", "Select a file or folder and choose Share to create a link that others can open without an access token.",
    make("a", {class: "button", href: "#/"}, "Go to Files")));

export const openShares = reload;
