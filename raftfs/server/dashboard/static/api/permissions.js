// The caller's permissions, from /v1/whoami. The server enforces them; the page only hides actions that would fail.

import {baseName, isInside, isTopLevel} from "./paths.js";

const ROLES = ["reader", "writer", "admin"];
const READER_ACTIONS = ["get", "list"];  // those that the page checks

let grants = [];
let accessControlEnabled = true;

/** A grant's role can be a list of actions, and `needed` can be an action. See raftfs/common/permissions.py. */
function includesRole(grant, needed) {
  const smallestRole = ROLES.includes(needed) ? needed : READER_ACTIONS.includes(needed) ? "reader" : "writer";
  return grant.role.split(",").some(word => word === needed || ROLES.indexOf(word) >= ROLES.indexOf(smallestRole));
}

/** Store the response from /v1/whoami. */
export function setPermissions(who) {
  grants = who.grants;
  accessControlEnabled = who.name !== null;
}

/** Return true if the cluster authenticates its clients. Otherwise every client has full access. */
export const hasAccessControl = () => accessControlEnabled;

/** Return true if the caller has the role or action at a path and below it. */
export const hasRole = (role, path) => grants.some(grant => includesRole(grant, role) && isInside(path, grant.prefix));

export const hasRoleAnywhere = role => grants.some(grant => includesRole(grant, role));

/** Return the paths that a grant with this role or action names. */
export const grantedPaths = role => grants.filter(grant => includesRole(grant, role)).map(grant => grant.prefix);

/** Return the names of the top-level directories that a grant with this role names. */
export const topLevelGrants = role => grantedPaths(role).filter(isTopLevel).map(baseName);

/** Return the root if the caller can read it, or else the first path that they have access to. */
export const homeDirectory = () => hasRole("list", "/") ? "/" : (grants.find(grant => includesRole(grant, "list")) ?? grants[0])?.prefix ?? "/";

/** Return `path` if the caller can write there, or else the first path where they can. */
export const writableDirectory = path => hasRole("put", path) ? path : grants.find(grant => includesRole(grant, "put")).prefix;
