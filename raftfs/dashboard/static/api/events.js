// Events about changed files, as they happen, from /v1/watch. The connection is closed while the page is hidden, as a browser
// has only six for all tabs together. No event is missed: the next connection continues after the last one.

import {pause, request, session} from "./client.js";
import {onStatus} from "../cluster/status.js";
import {isInside} from "./paths.js";
import {messages} from "./server_sent_events.js";

const EARLIER_REVISIONS = 50; // events of this many earlier revisions are read at the start
const SILENCE_MS = 15000; // the server sends a sign of life every 5 s
const AGAIN_MS = 1000;
const AWAY_MS = 600_000; // after this time, reading the list anew is faster than reading all events

const listeners = [];
let prefix = "/";
let connection = null;
let live = false;

/** Call `listener` with each event: {revision, time_ms, changes}. {begin}: the next events come after this revision. */
export const onEvent = listener => listeners.push(listener);

/** Return true while events arrive. */
export const isLive = () => live;

/** Also receive the events below a path. */
export function watchBelow(path) {
  if (isInside(path, prefix)) return;
  prefix = path;
  connection?.abort();
}

function take({event, id, data}) {
  if (event === "begin") return {begin: JSON.parse(data).revision};
  return data ? JSON.parse(data) : {revision: Number(id), changes: []};
}

/** Read until the connection ends. Return the id after which to continue. */
async function follow(since) {
  connection = new AbortController();
  const silence = () => setTimeout(() => connection.abort(), SILENCE_MS);
  let timer = silence();
  try {
    const target = `v1/watch?prefix=${encodeURIComponent(prefix)}${since === null ? "" : `&since=${since}`}`;
    const answer = await request("GET", target, {signal: connection.signal, patience: 0});
    live = true;
    for await (const batch of messages(answer.body)) {
      clearTimeout(timer);
      timer = silence();
      for (const message of batch.filter(each => each.id)) {
        since = message.id;
        for (const listener of listeners) listener(take(message));
      }
    }
  } catch (error) {
    if (error.status === 410) since = null; // the events after it are deleted: continue with the present ones
  } finally {
    clearTimeout(timer);
    live = false;
  }
  return since;
}

const happens = (target, name) => new Promise(resolve => target.addEventListener(name, resolve, {once: true}));

/** Receive the events below `path` as long as the page is open. */
export async function startEvents(path) {
  prefix = path;
  const status = await new Promise(onStatus);
  document.addEventListener("visibilitychange", () => { if (document.hidden) connection?.abort(); });
  session.addEventListener("login", () => connection?.abort());
  for (let since = Math.max(0, status.revision - EARLIER_REVISIONS); ;) {
    since = await follow(since);
    const ended = Date.now();
    if (!connection.signal.aborted) await pause(AGAIN_MS);
    if (document.hidden) await happens(document, "visibilitychange");
    if (Date.now() - ended > AWAY_MS) since = null;
  }
}
