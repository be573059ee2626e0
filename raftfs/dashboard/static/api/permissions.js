// The caller's rights, from /v1/whoami. The server decides in any case; the page only hides actions that it would refuse.

import {isInside} from "./paths.js";

const ROLES = ["reader", "writer", "admin"];

let grants = [];
let guarded = true;

const covers = (grant, role) => ROLES.indexOf(grant.role) >= ROLES.indexOf(role);

/** Use the answer of /v1/whoami. */
export function setRights(who) {
  grants = who.grants;
  guarded = who.name !== null;
}

/** Return true if the cluster identifies its clients. Without access control, every client may do everything. */
export const isGuarded = () => guarded;

/** Return true if the caller has a role at a path and below it. */
export const may = (role, path) => grants.some(grant => covers(grant, role) && isInside(path, grant.prefix));

/** Return true if the caller has the role at any path. */
export const mayAnywhere = role => grants.some(grant => covers(grant, role));

/** Return the first directory to show: the top, or the first one that the caller may read. */
export const home = () => may("reader", "/") ? "/" : grants[0]?.prefix ?? "/";
