// Whether a path is public, and why. The nodes decide that (raftfs/server/service/public_sources.py); this module
// requests their answer and puts it into words.

import {encodePath, getJson} from "../api/client.js";
import {isTopLevel} from "../api/paths.js";
import {hasRole} from "../api/permissions.js";
import {make, nameElement} from "../common/dom.js";

/** How long a node searches a directory's files for an ACL: for a page that polls, and for a single action. */
export const POLL_SEARCH_MS = 100;
export const ACTION_SEARCH_MS = 1000;

const NAMED_MAX = 3;
const TIMEOUT_S = 5;
const TYPE_ORDER = ["acl", "policy", "share"];

function describeFailure(error) {
  if (error.code === "forbidden") return "you do not have permission to check this";
  return error.message;
}

/** Return the sources that are `inEffect` and those that are `suspended`. Unless `isComplete`, there may be others, so
 *  the path must not be called private. `failure` is the reason if there was no answer. Without `searchMs`, the ACLs of
 *  a directory's files are not searched. */
export async function fetchPublicAccess(path, {searchMs = null, isFile = false} = {}) {
  const canList = hasRole("list", path); // otherwise the node rejects a search, and omits the shares below the path
  const query = canList && searchMs !== null ? `?search_ms=${searchMs}` : "";
  let answer;
  try {
    answer = await getJson(`v1/public${encodePath(path)}${query}`, {retryMs: 0, timeoutS: TIMEOUT_S});
  } catch (error) {
    return {path, inEffect: [], suspended: [], isComplete: false, failure: describeFailure(error)};
  }
  return {
    path,
    inEffect: answer.sources.filter(source => !source.is_suspended),
    suspended: answer.sources.filter(source => source.is_suspended),
    isComplete: answer.is_complete && (canList || isFile),
    failure: null,
  };
}

export const coversEntry = source => source.covers === "entry";

function nameSource({type: reported, name, path}, ownPath) {
  const type = reported === "acl" && name !== null && isTopLevel(path) ? "share" : reported; // S3 shows a bucket's share as its ACL
  if (path === ownPath) return [{acl: "the ACL public-read", policy: "a bucket policy", share: "a public share"}[type]];
  return [{acl: "the ACL public-read of ", policy: "the bucket policy of ", share: "the public share of "}[type], nameElement(path)];
}

/** Return an element that names the sources. Those that were set on `ownPath` are named without their path. */
export function nameSources(sources, ownPath = null) {
  const sorted = sources.toSorted((one, other) => TYPE_ORDER.indexOf(one.type) - TYPE_ORDER.indexOf(other.type));
  const names = sorted.slice(0, NAMED_MAX).map(source => nameSource(source, ownPath));
  if (sources.length > NAMED_MAX) names.push([`${sources.length - NAMED_MAX} more`]);
  const element = make("span", {}, names[0]);
  for (let i = 1; i < names.length; i++) element.append(i === names.length - 1 ? " and " : ", ", ...names[i]);
  return element;
}

const shellQuote = word => /^[\w/.-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

export const findCommand = path => make("code", {}, `raftfs find ${shellQuote(path)} --public`);

/** Say why an answer is not complete, as the end of a sentence. */
export function describeDoubt({path, failure}) {
  if (failure) return [failure];
  if (!hasRole("list", path)) return ["you do not have permission to check the files in it"];
  return ["not all files were checked for an ACL of their own. ", findCommand(path), " checks them all"];
}
