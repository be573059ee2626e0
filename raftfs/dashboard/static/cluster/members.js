// The members of the cluster: their roles, how far each is, and their problems.

import {bytes, count} from "../common/format.js";
import {at, make} from "../common/dom.js";

const CLOCK_WRONG_MS = 10000; // such a member does not lead if another one can
const LAG_ENTRIES_SEEN = 1000; // a smaller lag is gone before anyone could read it

const known = (value, format) => value === null || value === undefined ? "unknown" : format(value);

/** Return the health of a member: [look, words], of its most serious problem. */
function health(member) {
  if (!member.reachable) return ["bad", "unreachable"];
  if (member.refused) return ["bad", `rejected: ${member.refused}`];
  if (member.rejoining) return ["warn", `rejoining: ${member.rejoining}`];
  if (member.differs) return ["bad", "state differs from this node's"];
  if (member.lost_chunks) return ["bad", `${count(member.lost_chunks)} ${member.lost_chunks === 1 ? "chunk" : "chunks"} with no intact replica`];
  if (member.damaged_contents) return ["bad", `${count(member.damaged_contents)} corrupt small ${member.damaged_contents === 1 ? "file" : "files"}`];
  if (member.full) return ["bad", "disk full"];
  if (Math.abs(member.clock_ahead_ms) > CLOCK_WRONG_MS) return ["warn", `clock ${member.clock_ahead_ms > 0 ? "ahead" : "behind"}`];
  if (member.lag > LAG_ENTRIES_SEEN) return ["warn", "catching up"];
  if (member.leaving) return ["warn", "draining"];
  return ["good", "healthy"];
}

function disk(member) {
  if (member.free_bytes === null || !member.total_bytes) return null;
  const used = member.total_bytes - member.free_bytes;
  const text = `${bytes(member.free_bytes)} free of ${bytes(member.total_bytes)}`;
  return make("span", {class: "disk"},
    make("meter", {min: 0, max: 1, high: 0.85, optimum: 0, value: used / member.total_bytes, "aria-label": `Disk usage of ${member.id}`}),
    make("span", {}, text));
}

const fact = (name, value) => make("div", {}, make("dt", {}, name), make("dd", {}, value));

/** Make the line of a member. It opens to show more; that of a member with a problem is open. */
function line(member, open) {
  const [look, words] = health(member);
  return make("details", {"data-id": member.id, "data-look": look, open: open || look !== "good"},
    make("summary", {}, make("b", {}, member.id), make("span", {class: `role ${member.role}`}, member.role),
      make("span", {class: `health ${look}`}, words), disk(member)),
    make("dl", {}, fact("Term", known(member.term, count)), fact("Applied index", known(member.applied_index, count)),
      fact("Lag", known(member.lag, count)), fact("To replicate", known(member.missing_bytes, bytes))));
}

/** Return a text about the data that have too few copies. The copies of a member that does not answer are unknown. */
function missingText(members) {
  const silent = members.filter(member => member.missing_bytes === null).map(member => member.id);
  const missing = members.reduce((sum, member) => sum + (member.missing_bytes ?? 0), 0);
  return `${bytes(missing)} under-replicated${silent.length ? `; replicas on ${silent.join(", ")}: unknown` : ""}`;
}

/** Return a text about the room that the cluster has for files; empty if it is unknown. */
function roomText({free_bytes: free, total_bytes: total}) {
  return total ? `${bytes(free ?? 0)} of ${bytes(total)} free for files, ` : "";
}

/** Show the members of a status. */
export function showMembers(status) {
  const list = at("members"), opened = new Set(Array.from(list.querySelectorAll('details[open][data-look="good"]'), each => each.dataset.id));
  const focused = document.activeElement.closest("#members details")?.dataset.id;
  list.replaceChildren(...status.members.map(member => make("li", {}, line(member, opened.has(member.id)))));
  list.querySelector(`[data-id="${CSS.escape(focused ?? "")}"] summary`)?.focus();
  at("missing").textContent = roomText(status) + missingText(status.members);
}

/** Remove the figures of the last status, which may be wrong by now. */
export function clearMembers() {
  at("members").replaceChildren();
  at("missing").textContent = "Member status is unavailable";
}
