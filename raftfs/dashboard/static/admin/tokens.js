// Access: the tokens, S3 keys and client certificates that the caller may revoke, and a form for new ones.

import {post, read, request} from "../api/client.js";
import {copyField} from "../common/copy_field.js";
import {make} from "../common/dom.js";
import {count, moment} from "../common/format.js";
import {invite} from "../common/empty_state.js";
import {askForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {isGuarded} from "../api/permissions.js";
import {canMakeSecrets, makeS3Key, makeToken} from "../api/secrets.js";
import {fillTable, labelled, lasting, loadTable, tableView} from "../common/tables.js";

const KINDS = {token: "Token", s3: "S3 key", certificate: "Client certificate"};
const WORDS = {token: "token", s3: "S3 key", certificate: "certificate"};

const body = make("tbody");
const unguarded = () => isGuarded() ? null : make("p", {class: "problem"},
  "Access control is disabled on this cluster, so every client has full access. Tokens, keys and certificates have no effect " +
  "until you add an [auth] table to the configuration of every node.");
const warning = make("div");

const rightsText = grants => grants.map(grant => `${grant.role}:${grant.prefix}`).join(" ") || "cluster status only";

function row(one) {
  const kind = one.s3 ? "s3" : one.type;
  return make("tr", {}, make("th", {scope: "row"}, one.name), make("td", {}, KINDS[kind]), make("td", {}, rightsText(one.grants)),
    make("td", {}, one.expires_ms === null ? "never" : moment(one.expires_ms)),
    make("td", {}, make("button", {"aria-label": `Revoke ${one.name}`, onclick: () => askToRevoke(one.name, kind)}, "Revoke")));
}

const show = () => loadTable(body, "Could not load the tokens", async () => {
  warning.replaceChildren(...[unguarded()].filter(Boolean));
  fillTable(body, (await read("v1/tokens")).tokens.map(row));
});

async function askToRevoke(name, kind) {
  const id = encodeURIComponent(name);
  // A token must be revocable even if its shares cannot be listed.
  const shares = await read(`v1/shares?token=${id}`, {patience: 0}).then(found => found.shares.length, () => 0);
  const sharesText = shares === 1 ? "1 share" : `${count(shares)} shares`;
  const box = shares ? make("input", {type: "checkbox", checked: true}) : null;
  askForm(`Revoke ${name}?`, "Revoke", async () => {
    await request("DELETE", `v1/tokens/${id}${box?.checked ? "?shares" : ""}`);
    notify(`Revoked ${name}${box?.checked ? ` and ${sharesText}` : ""}`);
    await show();
  }, make("p", {}, `All further requests with this ${WORDS[kind]} will be rejected. This cannot be undone.`),
  box && make("label", {}, box, ` Also revoke the ${sharesText} that it created (do this if it was stolen)`));
}

/** Show a new secret. It cannot be shown again. */
function showSecret(name, kind, secret) {
  askForm(`Created ${WORDS[kind]} ${name}`, "Done", null, unguarded(),
    make("p", {}, kind === "s3" ? `The access key ID is ${name}. Copy the secret access key now. It will not be shown again.`
      : "Copy the token now. It will not be shown again."), copyField("Secret", secret));
}

/** Make the fields of one right: a role, and the path where it holds. */
function grantFields(role = "reader", prefix = "/") {
  const roles = make("select", {"aria-label": "Role"}, ...["reader", "writer", "admin"].map(each => make("option", {selected: each === role}, each)));
  const path = make("input", {"aria-label": "Path", value: prefix, required: true, pattern: "/.*", title: "An absolute path, starting with /"});
  return make("div", {class: "fields grant"}, roles, " on ", path,
    make("button", {type: "button", class: "quiet", onclick: event => event.target.parentElement.remove()}, "Remove"));
}

function askNew() {
  const kinds = canMakeSecrets() ? KINDS : {certificate: KINDS.certificate};
  const name = make("input", {required: true, autocomplete: "off", pattern: "[A-Za-z0-9._@\\-]{1,63}", title: "Up to 63 characters: letters, digits and . _ @ -"});
  const kind = make("select", {}, ...Object.entries(kinds).map(([value, label]) => make("option", {value}, label)));
  const grants = make("div", {role: "group", "aria-label": "Permissions"}, grantFields());
  const {field, seconds} = lasting();
  async function create() {
    const {secret, fields} = await {token: makeToken, s3: makeS3Key, certificate: () => ({fields: {certificate: true}})}[kind.value]();
    const given = Array.from(grants.children, each => ({
      role: each.querySelector("select").value, prefix: each.querySelector("input").value,
    }));
    await post("v1/tokens", {name: name.value, grants: given, expires_s: seconds(), ...fields});
    show();
    if (secret) showSecret(name.value, kind.value, secret); else notify(`Authorized certificate ${name.value}`);
  }
  askForm("New credential", "Create", create, unguarded(),
    canMakeSecrets() ? null : make("p", {class: "soft"}, "Creating tokens and S3 keys in the browser requires HTTPS. Use raftfs token create instead."),
    labelled("Name", name), labelled("Type", kind), grants,
    make("button", {type: "button", onclick: () => grants.append(grantFields())}, "Add permission"), labelled("Expires after (days)", field));
  name.focus();
}

export const tokensView = tableView("tokens", "Access tokens", make("button", {class: "main", onclick: askNew}, "New"),
  ["Name", "Type", "Permissions", "Expires", ""], body,
  invite("key", "No tokens yet", "An access token gives a person or a program permissions on the paths that you choose, until it expires or you revoke it.",
    make("button", {onclick: askNew}, "Create token")));
tokensView.querySelector("header").after(warning);

export const openTokens = show;
