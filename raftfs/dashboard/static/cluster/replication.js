// The second site: whether this cluster follows another one, and how far each target is behind.

import {Problem, read} from "../api/client.js";
import {at, make} from "../common/dom.js";
import {bytes, count, moment, timeLeft} from "../common/format.js";

const PERIOD_MS = 3000;
const SILENT_S = 30; // replicators report every five seconds
const BEHIND_S = 60;

let askedAt = -Infinity;

/** Return the health of a target: [look, words]. */
function health({lag, age_s: age}) {
  if (lag.is_diverged) return ["bad", "stopped: the source has lost changes that were already replicated"];
  if (age > SILENT_S) return ["bad", `no replicator has reported for ${timeLeft(age)}`];
  if (lag.failed_files) return ["bad", `${count(lag.failed_files)} ${lag.failed_files === 1 ? "file is" : "files are"} not replicated: see raftfs follow --status`];
  if (!lag.revisions) return ["good", "up to date"];
  const lacked = `${count(lag.revisions)} ${lag.revisions === 1 ? "revision" : "revisions"}, ${bytes(lag.bytes)}`;
  return [lag.seconds > BEHIND_S ? "warn" : "good", `${timeLeft(lag.seconds)} behind: ${lacked}`];
}

function line(report) {
  const [look, words] = health(report);
  return make("li", {}, make("b", {}, `${report.source} → ${report.target}`), make("span", {class: `health ${look}`}, words));
}

function markerText(marker) {
  if (!marker) return "";
  const role = marker.is_promoted ? `Promoted; formerly a standby of ${marker.source}` : `Standby: replicates ${marker.paths.join(", ")} from ${marker.source}`;
  if (marker.revision !== null) return `${role}, up to revision ${marker.revision}${marker.time_ms ? ` (${moment(marker.time_ms)})` : ""}`;
  return `${role}; ${marker.is_returning ? "its own unreplicated changes have not been merged yet" : "the initial copy is not complete"}`;
}

/** Remove the last known replication lag, which may be wrong by now. */
export function clearSites() {
  at("sites-panel").hidden = true;
}

/** Ask for the state of following, if the last answer is old, and show it. */
export async function showSites() {
  if (performance.now() < askedAt + PERIOD_MS) return;
  askedAt = performance.now();
  try {
    const {marker, lags, is_read_only: isReadOnly} = await read("v1/follow", {patience: 0});
    at("sites-panel").hidden = !marker && !lags.length;
    at("marker").textContent = markerText(marker);
    at("sites").replaceChildren(...lags.map(line));
    at("following").hidden = !isReadOnly;
    at("following").textContent = isReadOnly ? `Read-only standby of ${marker.source}` : "";
  } catch (error) {
    if (!(error instanceof Problem)) throw error; // the header says if the cluster does not serve
    clearSites();
  }
}
