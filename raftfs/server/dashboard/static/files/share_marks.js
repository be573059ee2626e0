// Marks the entries that have a share. Shares cause no watch events, so the list is polled. It does not say whether a
// public share is in effect, so a mark does not either.

import {getJson} from "../api/client.js";
import {icon, make, nameElement, escapeInvisible} from "../common/dom.js";
import {formatTime} from "../common/format.js";
import {parent} from "../api/paths.js";
import {hasRoleAnywhere} from "../api/permissions.js";
import {fetchPublicAccess} from "./public_sources.js";

const LISTED_MAX = 5;

let sharesByPath = new Map();
let generation = 0; // only the latest of several concurrent requests counts

/** Return the shares of a path and of the directories above it. */
const sharesOf = path => [...sharesByPath.get(path) ?? [], ...path === "/" ? [] : sharesOf(parent(path))];

export function describeAudience({type, password, listing, policy}) {
  if (type === "link") return `anyone with the link${password ? " and the password" : ""}`;
  return `anyone${policy ? ", as the bucket policy allows" : ""}${listing === false ? ", without listing" : ""}`;
}

function describeMark(share, path) {
  if (share.type === "link") return `${share.path === path ? "Shared" : `In ${share.path}, which is shared`} with ${describeAudience(share)}`;
  return `${share.path} has a ${share.policy ? "bucket policy" : "public share"}. Details shows whether this item is public.`;
}

function drawMark(mark) {
  const {path} = mark.dataset;
  const shares = sharesOf(path);
  const share = shares.find(({type}) => type === "public") ?? shares[0];
  mark.hidden = !share;
  if (!share) return mark;
  mark.title = escapeInvisible(describeMark(share, path));
  mark.replaceChildren(icon("share"), "Shared");
  return mark;
}

export const shareMark = path => drawMark(make("span", {class: "share-mark", "data-path": path}));

/** Load the shares that the caller may see, and update the marks. After an error, the marks stay as they are. */
export async function refreshShareMarks() {
  if (!hasRoleAnywhere("publish")) return;
  const current = ++generation, found = await getJson("v1/shares", {retryMs: 0}).catch(() => null);
  if (!found || current !== generation) return;
  sharesByPath = Map.groupBy(found.shares, share => share.path);
  document.querySelectorAll(".share-mark").forEach(drawMark);
}

/** The section of the details panel that says who can read an entry without an access token. */
export async function sharingSection({path}) {
  let shares = sharesOf(path);
  if (shares.some(({type}) => type === "public")) {
    const {inEffect} = await fetchPublicAccess(path);
    shares = shares.filter(({type, name}) => type === "link" || inEffect.some(source => source.name === name));
  }
  const item = share => make("li", {}, `Shared with ${describeAudience(share)}`, share.path === path ? null : [" through ", nameElement(share.path)],
    share.expires_ms === null ? null : `, until ${formatTime(share.expires_ms)}`);
  return shares.length ? make("section", {class: "sharing"}, make("h3", {}, "Sharing"), make("ul", {}, shares.slice(0, LISTED_MAX).map(item)),
    make("a", {href: "#shared"}, "Manage shares")) : null;
}
