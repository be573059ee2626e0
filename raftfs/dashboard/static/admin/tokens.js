// The view of the tokens, S3 keys and client certificates that the caller can revoke, with a form for new ones.

import {postJson, getJson, request} from "../api/client.js";
import {lifetimeField} from "../common/amount_fields.js";
import {copyField} from "../common/copy_field.js";
import {make} from "../common/dom.js";
import {formatCount, formatTime, formatTimeAgo} from "../common/format.js";
import {emptyState} from "../common/empty_state.js";
import {showForm} from "../common/form_dialog.js";
import {formatGrants, grantFields} from "../common/grant_fields.js";
import {notify} from "../common/notifications.js";
import {hasAccessControl, hasRole} from "../api/permissions.js";
import {s3KeyFields} from "../common/s3_key_fields.js";
import {canGenerateSecrets, generateS3Key, generateToken} from "../api/secrets.js";
import {fillTable, labelled, loadTable, tableView} from "../common/tables.js";

const KIND_LABELS = {token: "Token", s3: "S3 key", certificate: "Client certificate"};
const KIND_NOUNS = {token: "token", s3: "S3 key", certificate: "certificate"};

const body = make("tbody");
const noAuthWarning = () => hasAccessControl() ? null : make("p", {class: "problem"},
  "Access control is disabled on this cluster, so every client has full access. Tokens, keys and certificates have no effect " +
  "until you add an [auth] table to the configuration of every node.");
const warning = make("div");

const formatLastUse = ms => ms ? formatTimeAgo(ms) : ms === null ? "no use recorded" : "unknown"; // older nodes omit it

const nameCell = name => hasRole("admin", "/") ? make("a", {href: `#changes/${encodeURIComponent(name)}`, title: `Changes by ${name}`}, name) : name;

function formatCreator({creator, imported_by: importer}) {
  const text = creator === "root:root" ? "root token" : creator ?? "unknown";
  return importer ? `${text} (imported by ${importer})` : text;
}

function formatType({policies, parent, disabled}, kind) {
  let text = KIND_LABELS[kind];
  if (parent) text = `Service account of ${parent}`;
  else if (policies) text = `User with ${policies.join(", ") || "no policy"}`;
  return disabled ? `${text} (disabled)` : text;
}

function makeRow(credential, _index, all) {
  const kind = credential.s3 ? "s3" : credential.type;
  return make("tr", {}, make("th", {scope: "row"}, nameCell(credential.name)), make("td", {}, formatType(credential, kind)), make("td", {}, formatGrants(credential.grants)),
    make("td", {}, formatLastUse(credential.last_used_ms)), make("td", {}, credential.expires_ms === null ? "never" : formatTime(credential.expires_ms)),
    make("td", {}, formatCreator(credential)),
    make("td", {}, make("button", {"aria-label": `Revoke ${credential.name}`, onclick: () => askToRevoke(credential.name, kind, all)}, "Revoke")));
}

const reload = () => loadTable(body, "Could not load the tokens", async () => {
  warning.replaceChildren(...[noAuthWarning()].filter(Boolean));
  fillTable(body, (await getJson("v1/tokens")).tokens.map(makeRow));
});

async function askToRevoke(name, kind, all) {
  const id = encodeURIComponent(name);
  // A token must be revocable even if its shares cannot be listed.
  const shares = await getJson(`v1/shares?token=${id}`, {retryMs: 0}).then(found => found.shares.length, () => 0);
  const sharesText = shares === 1 ? "1 share" : `${formatCount(shares)} shares`;
  const box = shares ? make("input", {type: "checkbox", checked: true}) : null;
  const tokens = all.filter(one => one.ancestors?.includes(name) && one.name !== name).length;
  const descendantsBox = tokens ? make("input", {type: "checkbox"}) : null;
  showForm(`Revoke ${name}?`, "Revoke", async () => {
    if (descendantsBox?.checked) {
      await request("DELETE", `v1/tokens/${id}?descendants`);
      notify(`Revoked ${name} and its descendants`);
    } else {
      await request("DELETE", `v1/tokens/${id}${box?.checked ? "?shares" : ""}`);
      notify(`Revoked ${name}${box?.checked ? ` and ${sharesText}` : ""}`);
    }
    await reload();
  }, make("p", {}, `All further requests with this ${KIND_NOUNS[kind]} will be rejected. This cannot be undone.`),
  all.some(one => one.parent === name) ? make("p", {}, "Its service accounts will be revoked, too.") : null,
  box && make("label", {}, box, ` Also revoke the ${sharesText} that it created (do this if it was stolen)`),
  descendantsBox && make("label", {}, descendantsBox,
    ` Also revoke all its descendants: ${tokens === 1 ? "1 token" : `${formatCount(tokens)} tokens`}, and any shares and bindings (do this if it was stolen)`));
}

/** Show a new secret. It cannot be displayed again later. */
function showSecret(name, kind, secret) {
  const isS3Key = kind === "s3";
  showForm(`Created ${KIND_NOUNS[kind]} ${name}`, "Done", null, noAuthWarning(),
    make("p", {}, `Copy the ${isS3Key ? "secret access key" : "token"} now. It will not be shown again.`),
    isS3Key ? s3KeyFields(name, secret) : copyField("Secret", secret));
}

function askNewCredential() {
  const kinds = canGenerateSecrets() ? KIND_LABELS : {certificate: KIND_LABELS.certificate};
  const name = make("input", {required: true, autocomplete: "off", pattern: "[A-Za-z0-9._@\\-]{1,63}",
    title: "Up to 63 characters: letters, digits and . _ @ -"});
  const kind = make("select", {}, ...Object.entries(kinds).map(([value, label]) => make("option", {value}, label)));
  const grants = grantFields();
  const lifetime = lifetimeField("Expires after", {empty: "never"});
  async function create() {
    const {secret, fields} = await {token: generateToken, s3: generateS3Key, certificate: () => ({fields: {certificate: true}})}[kind.value]();
    await postJson("v1/tokens", {name: name.value, grants: grants.read(), expires_s: lifetime.read(), ...fields});
    reload();
    if (secret) showSecret(name.value, kind.value, secret); else notify(`Authorized certificate ${name.value}`);
  }
  showForm("New credential", "Create", create, noAuthWarning(),
    canGenerateSecrets() ? null : make("p", {class: "soft"}, "Creating tokens and S3 keys in the browser requires HTTPS. Use raftfs token create instead."),
    labelled("Name", name), labelled("Type", kind), ...grants.fields, lifetime.element);
  name.focus();
}

export const tokensView = tableView("tokens", "Access tokens", make("button", {class: "main", onclick: askNewCredential}, "New token"),
  ["Name", "Type", "Permissions", "Last used", "Expires", "Creator", ""], body,
  emptyState("key", "No tokens yet",
    "An access token gives a person or a program permissions on the paths that you choose, until it expires or you revoke it.",
    make("button", {onclick: askNewCredential}, "Create token")));
tokensView.querySelector("header").after(warning);

export const openTokens = reload;
