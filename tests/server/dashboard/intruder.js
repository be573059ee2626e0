// A malicious page for test_session.py. It tries to read and to use the session of the dashboard at DASHBOARD, in
// which the user has just previewed /team/picture.svg, and reports the results in its title.

const PREVIEWED = "/v1/files/team/picture.svg";

function load(tag, src) {
  const element = document.createElementNS("http://www.w3.org/1999/xhtml", tag);
  element.src = src;
  document.documentElement.append(element);
  return new Promise((resolve, reject) => { element.onload = () => resolve(element); element.onerror = reject; });
}

const attempts = {
  storage: () => JSON.stringify(localStorage),
  cookies: async () => (await load("iframe", PREVIEWED)).contentDocument.cookie,
  frame: async () => JSON.stringify((await load("iframe", DASHBOARD)).contentWindow.localStorage),
  read: async () => (await fetch(DASHBOARD + PREVIEWED, {credentials: "include"})).text(),
  embed: async () => (await load("img", DASHBOARD + PREVIEWED)).naturalWidth,
  write: async () => (await fetch(`${DASHBOARD}/v1/transactions`, {method: "POST", mode: "no-cors", credentials: "include",
    body: JSON.stringify({do: [{op: "write", path: "/team/forged", text: "x"}]})})).type,
};

document.title = "running";
addEventListener("load", async () => {
  const results = {};
  for (const [name, attempt] of Object.entries(attempts)) results[name] = await Promise.resolve().then(attempt).catch(() => null);
  document.title = JSON.stringify(results);
});
