// The caller's permissions, from /v1/whoami. The server enforces them; the page only hides actions that would fail.

import {baseName, isInside, isTopLevel} from "./paths.js";

const ROLES = ["reader", "writer", "admin"];

let grants = [];
let accessControlEnabled = true;

const includesRole = (grant, role) => ROLES.indexOf(grant.role) >= ROLES.indexOf(role);

/** Store the response from /v1/whoami. */
export function setPermissions(who) {
  grants = who.grants;
  accessControlEnabled = who.name !== null;
}

/** Return true if the cluster authenticates its clients. Otherwise every client has full access. */
export const hasAccessControl = () => accessControlEnabled;

/** Return true if the caller has the role at a path and below it. */
export const hasRole = (role, path) => grants.some(grant => includesRole(grant, role) && isInside(path, grant.prefix));

export const hasRoleAnywhere = role => grants.some(grant => includesRole(grant, role));

/** Return the names of the top-level directories that a grant with this role names. */
export const topLevelGrants = role =>
  grants.filter(grant => includesRole(grant, role) && isTopLevel(grant.prefix)).map(grant => baseName(grant.prefix));

/** Return the root if the caller can read it, or else the first path that they have access to. */
export const homeDirectory = () => hasRole("reader", "/") ? "/" : grants[0]?.prefix ?? "/";

/** Return `path` if the caller can write there, or else the first path where they can. */
export const writableDirectory = path => hasRole("writer", path) ? path : grants.find(grant => includesRole(grant, "writer")).prefix;
