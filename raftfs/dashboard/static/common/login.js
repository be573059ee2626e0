// The login. The token stays in this tab. On a cluster without access control, there is no login.

import {at} from "./dom.js";
import {read, session, token} from "../api/client.js";
import {home, setRights} from "../api/permissions.js";

const dialog = at("login");

/** Show the name of the caller; none without access control. Throws Problem. */
async function greet() {
  const who = await read("v1/whoami");
  setRights(who);
  at("account").textContent = who.name || "";
  at("account").hidden = !who.name;
  at("logout").hidden = !token.get();
}

async function enter(event) {
  event.preventDefault();
  const given = at("token").value.trim(), problem = at("login-problem");
  problem.hidden = true;
  try {
    await read("v1/whoami", {headers: {Authorization: `Bearer ${given}`}, patience: 0});
  } catch (error) {
    problem.textContent = error.status ? error.message : "The token is not valid, or the server is not responding.";
    problem.hidden = false;
    return;
  }
  at("token").value = "";
  dialog.close();
  token.keep(given);
}

dialog.querySelector("form").addEventListener("submit", enter);
dialog.addEventListener("cancel", event => event.preventDefault()); // nothing is behind the dialog
session.addEventListener("unauthorized", () => { if (!dialog.open) dialog.showModal(); });
session.addEventListener("login", () => greet().catch(() => {}));
at("logout").addEventListener("click", () => { token.forget(); location.reload(); });

/** Return the first directory to show. Waits for the login, if one is needed. */
export async function firstDirectory() {
  for (;;) {
    try {
      await greet();
      return home();
    } catch (error) {
      if (error.status !== 401) return "/"; // other parts of the page show the error
      await new Promise(resolve => session.addEventListener("login", resolve, {once: true}));
    }
  }
}
