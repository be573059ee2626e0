// The view of the tokens, S3 keys, client certificates, users and service accounts that the caller can revoke.

import {hasRole} from "../api/permissions.js";
import {make} from "../common/dom.js";
import {emptyState} from "../common/empty_state.js";
import {formatCount, formatQuantity, formatTime, formatTimeAgo} from "../common/format.js";
import {formatGrants} from "../common/grant_fields.js";
import {fillTable, loadTable, tableView} from "../common/tables.js";
import {askNewCredential, askToDisable, askToEnable, askToRevoke, noAuthWarning} from "./credential_dialogs.js";
import {KINDS, loadCredentials} from "./credentials.js";

const PAGE_ROWS = 200; // laying out 10,000 rows would freeze the page
const POLL_INTERVAL_MS = 10000; // each poll loads all credentials
const GRANTS_LENGTH_MAX = 60; // longer permissions are collapsed; those of a policy can fill pages

let credentials = [];
let rowsMax = PAGE_ROWS;

const body = make("tbody", {class: "credentials"});
const notes = make("div");
const filter = make("input", {type: "search", placeholder: "Filter", "aria-label": "Filter by name, type, policy or description",
  autocomplete: "off", spellcheck: "false", oninput: () => showRows(PAGE_ROWS)});
const countText = make("span", {class: "soft", role: "status"});
const moreButton = make("button", {hidden: true, onclick: showMore}, "Show more");

const formatLastUse = ms => ms ? formatTimeAgo(ms) : "no use recorded";

function formatCreator({creator, imported_by: importer}) {
  const text = creator === "root:root" ? "root token" : creator ?? "unknown";
  return importer ? `${text} (imported by ${importer})` : text;
}

function formatType({kind, policies, parent, details}) {
  if (kind === "user") return `User with ${policies.join(", ") || "no policy"}`;
  if (kind === "account") return `Service account of ${parent}${details?.policy ? ", with its own policy" : ""}`;
  return KINDS[kind].label;
}

function formatStatus({disabled, owner}) {
  if (disabled) return "Disabled";
  return owner?.disabled ? "Parent is disabled" : "";
}

const formatDescription = ({details}) => [details?.label, details?.description].filter(Boolean).join(": ");

function nameCell(credential) {
  const {name} = credential;
  const status = formatStatus(credential);
  const description = formatDescription(credential);
  return make("th", {scope: "row"},
    hasRole("admin", "/") ? make("a", {href: `#changes/${encodeURIComponent(name)}`, title: `Changes by ${name}`}, name) : name,
    status ? make("div", {class: "warn"}, status) : null,
    description ? make("div", {class: "soft"}, description) : null);
}

function grantsCell({grants}) {
  const text = formatGrants(grants);
  if (text.length <= GRANTS_LENGTH_MAX) return make("td", {}, text);
  return make("td", {}, make("details", {}, make("summary", {}, formatQuantity(grants.length, "permission")),
    grants.map(({role, prefix}) => make("div", {}, `${prefix}: ${role.replaceAll(",", ", ")}`))));
}

function buttonsCell(credential) {
  const {name, disabled, canDisable} = credential;
  const [action, ask] = disabled ? ["Enable", askToEnable] : ["Disable", askToDisable];
  return make("td", {}, make("div", {class: "buttons"},
    canDisable ? make("button", {"aria-label": `${action} ${name}`, "data-toggles": name, onclick: () => ask(credential, reload)}, action) : null,
    make("button", {"aria-label": `Revoke ${name}`, onclick: () => askToRevoke(credential, credentials, reload)}, "Revoke")));
}

/** `isNested`: its parent's row is shown above it. */
const makeRow = (credential, isNested) => make("tr", {class: isNested ? "nested" : null},
  nameCell(credential),
  make("td", {}, formatType(credential)),
  grantsCell(credential),
  make("td", {}, formatLastUse(credential.last_used_ms)),
  make("td", {}, credential.expires_ms === null ? "never" : formatTime(credential.expires_ms)),
  make("td", {}, formatCreator(credential)),
  buttonsCell(credential));

const searchedText = credential =>
  [credential.name, formatType(credential), formatStatus(credential), formatDescription(credential)].join("\n").toLowerCase();

/** Show the first `count` credentials that match the filter. */
function showRows(count) {
  const wanted = filter.value.trim().toLowerCase();
  const matches = credentials.filter(credential => searchedText(credential).includes(wanted));
  const shown = new Set(matches.slice(0, count));
  const focusedName = document.activeElement?.dataset.toggles;
  rowsMax = count;
  fillTable(body, [...shown].map(credential => makeRow(credential, shown.has(credential.owner))));
  if (focusedName) body.querySelector(`[data-toggles="${CSS.escape(focusedName)}"]`)?.focus();
  tokensView.querySelector(".inviting").hidden = credentials.length > 0;
  filter.hidden = !credentials.length;
  moreButton.hidden = shown.size === matches.length;
  countText.textContent = shown.size === credentials.length ? "" : `Showing ${formatCount(shown.size)} of ${formatCount(matches.length)}${wanted && " matching"}`;
}

function showMore() {
  const firstNew = rowsMax;
  showRows(rowsMax + PAGE_ROWS);
  body.rows[firstNew].querySelector("a, button").focus();
}

/** Explain why an administrator sees no users, or cannot disable them. */
function permissionNote() {
  if (!hasRole("admin", "/")) return "Users, and the service accounts of others, are shown only with admin:/.";
  if (!credentials.some(credential => (credential.kind === "user" || credential.details) && !credential.canDisable)) return null;
  return "Your token has an expiry or a rate limit, so you cannot disable or enable users or the service accounts of others.";
}

const reload = () => loadTable(body, "Could not load the tokens", async () => {
  try {
    credentials = await loadCredentials();
  } catch (error) {
    filter.hidden = true; // it would bring the outdated rows back
    countText.textContent = "";
    throw error;
  }
  const note = permissionNote();
  notes.replaceChildren(...[noAuthWarning(), note && make("p", {class: "soft permission-note"}, note)].filter(Boolean));
  showRows(rowsMax);
}, POLL_INTERVAL_MS);

export const tokensView = tableView("tokens", "Tokens and users",
  [filter, make("button", {class: "main", onclick: () => askNewCredential(reload)}, "New token")],
  ["Name", "Type", "Permissions", "Last used", "Expires", "Creator", ""], body,
  emptyState("key", "No tokens yet",
    "An access token gives a person or a program permissions on the paths that you choose, until it expires or you revoke it.",
    make("button", {onclick: () => askNewCredential(reload)}, "Create token")),
  make("footer", {class: "fields row-count"}, countText, moreButton));
tokensView.querySelector("header").after(notes);

export function openTokens() {
  filter.value = "";
  filter.hidden = true;
  rowsMax = PAGE_ROWS;
  return reload();
}
