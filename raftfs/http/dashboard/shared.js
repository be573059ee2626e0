// What is shared with people who have no token: the links, and the paths that everybody may read.

import {read, request} from "./api.js";
import {make, nameOf} from "./dom.js";
import {moment} from "./format.js";
import {invite} from "./invites.js";
import {askForm} from "./nameform.js";
import {notify} from "./notices.js";
import {fillTable, loadTable, tableView} from "./tables.js";
import {pathAddress} from "./views.js";

const body = make("tbody");

const audience = ({type, password}) => type === "public" ? "everybody" : `everybody with the link${password ? " and the password" : ""}`;

function row(share) {
  const {path, maker, created_ms, expires_ms} = share;
  return make("tr", {}, make("th", {scope: "row"}, make("a", {href: pathAddress(path)}, nameOf(path))), make("td", {}, audience(share)),
    make("td", {}, moment(created_ms), maker && ` by ${maker}`), make("td", {}, expires_ms === null ? "never" : moment(expires_ms)),
    make("td", {}, make("button", {"aria-label": `Revoke what is shared of ${path}`, onclick: () => askToRevoke(share)}, "Revoke")));
}

const show = () =>
  loadTable(body, "What is shared is not shown", async () => fillTable(body, (await read("v1/shares")).shares.map(row)));

function askToRevoke({name, path, type}) {
  askForm(`Share ${path} no longer?`, "Revoke", async () => {
    await request("DELETE", `v1/shares/${encodeURIComponent(name)}`);
    notify(`${path} is shared no longer`);
    await show();
  }, make("p", {}, type === "public" ? "People without a token can then read it no longer."
    : "The link leads nowhere then. You can make another one."));
}

export const sharedView = tableView("shared", "Shared", null, ["Path", "For", "Made", "Ends", ""], body,
  invite("share", "Nothing is shared", "Select a file or a directory, then Share: others can read it with a link, and need no token.",
    make("a", {class: "button", href: "#/"}, "Go to the files")));

export const openShared = show;
