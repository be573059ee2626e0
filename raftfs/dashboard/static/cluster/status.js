// The state of the cluster: requested every two seconds while the page is visible, and passed to all listeners.

import {Problem, read, session} from "../api/client.js";
import {at, make} from "../common/dom.js";

const PERIOD_MS = 2000;
const PATIENCE_MS = 0; // no repetition, as the next question follows soon

const listeners = [], failureListeners = [];
let members = [];
let timer = 0;

/** Call `listener` with each new answer of /v1/cluster. */
export const onStatus = listener => listeners.push(listener);

/** Call `listener` whenever that request fails. */
export const onStatusFailure = listener => failureListeners.push(listener);

function verdict(status) {
  const missing = status.members.filter(member => !member.reachable).length;
  if (!status.leader || !status.quorum) return ["bad", "No quorum: read-only, data may be stale"];
  if (missing) return ["warn", `Degraded: ${missing} of ${status.members.length} members unavailable`];
  return ["good", "Online"];
}

function say(look, ...text) {
  const state = at("state");
  state.className = `state ${look}`;
  if (state.textContent !== text.map(part => part.textContent ?? part).join("")) state.replaceChildren(...text);
}

/** Offer the same page on the other nodes, as this server does not answer. */
function sayGone() {
  const others = members.filter(member => /^https?:/.test(member.url) && new URL(member.url).origin !== location.origin);
  const links = others.flatMap(member => [" ", make("a", {href: member.url}, member.id)]);
  say("bad", "This server is not responding.", ...(links.length ? [" Try another:", ...links] : []));
}

async function ask() {
  clearTimeout(timer);
  try {
    const status = await read("v1/cluster", {patience: PATIENCE_MS});
    members = status.members;
    at("cluster").textContent = status.cluster_id;
    say(...verdict(status));
    for (const listener of listeners) listener(status);
  } catch (error) {
    if (!(error instanceof Problem)) throw error;
    if (error.status === 401) say("warn", "Not signed in");
    else if (error.status) say("bad", error.message);
    else sayGone();
    for (const listener of failureListeners) listener();
  } finally {
    clearTimeout(timer);
    if (!document.hidden) timer = setTimeout(ask, PERIOD_MS);
  }
}

export function watchCluster() {
  document.addEventListener("visibilitychange", () => { if (!document.hidden) ask(); });
  session.addEventListener("login", ask);
  ask();
}
