// The people and workloads that have a session or a personal key.

import {ownPerson} from "../account/login.js";
import {getJson, request} from "../api/client.js";
import {make} from "../common/dom.js";
import {emptyState} from "../common/empty_state.js";
import {showForm} from "../common/form_dialog.js";
import {formatCount} from "../common/format.js";
import {notify} from "../common/notifications.js";
import {fillTable, loadTable, tableView} from "../common/tables.js";

const body = make("tbody");

/** People often choose their display name themselves, so it is never shown without the provider and subject. */
function makeRow([person, tokens]) {
  const count = kind => formatCount(tokens.filter(each => each.kind === kind).length);
  return make("tr", {}, make("th", {scope: "row"}, person), make("td", {}, tokens.at(-1).display_name ?? "–"),
    make("td", {}, count("session")), make("td", {}, count("personal_key")),
    make("td", {}, make("button", {"aria-label": `Revoke ${person}`, onclick: () => askToRevoke(person)}, "Revoke")));
}

const reload = () => loadTable(body, "Could not load the people", async () => {
  const people = Map.groupBy((await getJson("v1/people")).tokens, token => token.person);
  fillTable(body, [...people].sort(([one], [other]) => one.localeCompare(other)).map(makeRow));
});

function askToRevoke(person) {
  const box = make("input", {type: "checkbox"});
  showForm(`Revoke ${person}?`, "Revoke", async () => {
    await request("DELETE", `v1/people/${encodeURIComponent(person)}${box.checked ? "?shares&tokens" : ""}`);
    notify(`Revoked ${person}`);
    await reload();
  }, make("p", {}, "All of this person's sessions, personal keys and share links are revoked immediately. To keep them from signing in again, " +
    "also remove them from their groups at the identity provider."),
  person === ownPerson() ? make("p", {class: "warn"}, "This is you. You will be signed out.") : null,
  make("label", {}, box, " Also revoke the public shares and access tokens that they created (do this if their account was stolen)"));
}

const view = tableView("people", "People", null, ["Identity", "Name", "Sessions", "Personal keys", ""], body,
  emptyState("key", "Nobody is signed in", "People and workloads appear here while they have a session from single sign-on or a personal key."));

export const peoplePage = {title: "People", view, open: reload};
