// Loads the tokens, keys, certificates, users and service accounts that the caller can revoke.

import {ownName} from "../account/login.js";
import {getJson} from "../api/client.js";
import {hasRole} from "../api/permissions.js";

export const KINDS = {
  token: {label: "Token", noun: "token"},
  s3: {label: "S3 key", noun: "S3 key"},
  certificate: {label: "Client certificate", noun: "certificate"},
  user: {label: "User", noun: "user"},
  account: {label: "Service account", noun: "service account"},
};

function kindOf(entry) {
  if (entry.parent) return "account";
  if (entry.policies) return "user";
  return entry.s3 ? "s3" : entry.type;
}

/** Return a map from names to the details of unexpired service accounts. */
async function loadAccountDetails(entries) {
  if (!entries.some(entry => entry.parent)) return new Map();
  const {service_accounts: accounts} = await getJson("v1/service-accounts");
  return new Map(accounts.map(account => [account.name, account]));
}

/** Return true if the caller can change users. Root tokens and sessions are not among the entries, and have no bounds. */
function isUnrestrictedAdmin(entries) {
  if (!hasRole("admin", "/")) return false;
  const own = entries.find(entry => entry.name === ownName());
  return !own || own.issuer || (own.expires_ms === null && !own.requests_per_s);
}

/** Return the entries of /v1/tokens by name, but each service account directly after its parent. They also have:
 *
 *  - `kind`: a key of KINDS.
 *  - `details`: the entry of /v1/service-accounts, if any.
 *  - `accounts`: its own service accounts. `owner`: its parent, if that is listed.
 *  - `canDisable`: the caller can disable and enable it. */
export async function loadCredentials() {
  const {tokens: entries} = await getJson("v1/tokens");
  const details = await loadAccountDetails(entries);
  const isUnrestricted = isUnrestrictedAdmin(entries);
  const byName = new Map(entries.map(entry => [entry.name, {...entry, kind: kindOf(entry), details: details.get(entry.name), accounts: []}]));
  for (const credential of byName.values()) {
    credential.owner = byName.get(credential.parent);
    credential.owner?.accounts.push(credential);
    if (credential.details) credential.canDisable = isUnrestricted || credential.parent === ownName();
    else credential.canDisable = isUnrestricted && credential.kind === "user";
  }
  return [...byName.values()].filter(credential => !credential.owner).flatMap(credential => [credential, ...credential.accounts]);
}
