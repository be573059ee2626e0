// What uses the disk of each member, and how to free space on a nearly full one.

import {make} from "../common/dom.js";
import {formatBytes, formatSeconds} from "../common/format.js";
import {fetchNow, note, panel, table, withCode} from "./live_page.js";

const TITLE = "Disk usage";
const SHOWN_IF_EMPTY = ["files", "history", "snapshots", "uploads"];
const OLD_S = 10; // the age from which a measurement is pointed out as an earlier one

const capitalize = text => text[0].toUpperCase() + text.slice(1);

/** A member reports only its largest histories. */
function historyRows(members) {
  const sizes = members.map(member => new Map(member.histories.map(one => [one.bucket, formatBytes(one.bytes)])));
  const buckets = new Set(sizes.flatMap(ofMember => [...ofMember.keys()]));
  return [...buckets].map(bucket => [`… of which in ${bucket}`, ...sizes.map(ofMember => ofMember.get(bucket) ?? "Unknown")]);
}

function metadataDiskRows(members) {
  const sizes = members.map(member => member.metadata_free_bytes ?? null);
  if (sizes.every(size => size === null)) return [];
  return [["Free on the metadata disk", ...sizes.map(size => size === null ? "Same disk" : formatBytes(size))]];
}

function usageTable(members) {
  const bytesOf = (member, kind) => member.uses.find(use => use.kind === kind)?.bytes ?? 0;
  const shown = members[0].uses.filter(({kind}) => SHOWN_IF_EMPTY.includes(kind) || members.some(member => bytesOf(member, kind)));
  return table(["Use", ...members.map(member => member.id)], [
    ...shown.flatMap(({kind, label}) => [
      [capitalize(label), ...members.map(member => formatBytes(bytesOf(member, kind)))],
      ...kind === "history" ? historyRows(members) : [],
    ]),
    ["Free, including the reserve", ...members.map(member => formatBytes(member.free_bytes))],
    ...metadataDiskRows(members),
  ]);
}

/** Return the advice for the nearly full member with the least free space, if there is one. */
function adviceList(members) {
  const [fullest] = members.filter(member => member.advice.length).sort((a, b) => a.free_bytes - b.free_bytes);
  if (!fullest) return null;
  return make("ul", {class: "findings"}, make("li", {},
    make("b", {class: "warn"}, fullest.id), fullest.advice.map(text => make("p", {}, withCode(capitalize(text))))));
}

function describeAccuracy(members) {
  const ageS = Math.max(...members.map(member => member.age_s));
  return ["Data that several uses share is counted once.",
    members.some(member => member.is_estimate) ? " The sizes are estimated from a sample." : "",
    ageS >= OLD_S ? ` The oldest measurement began ${formatSeconds(ageS)} ago.` : ""].join("");
}

/** Load the panel. It reports its own errors, so that the rest of the page works without it. */
export async function loadDiskUsage() {
  let members;
  try {
    ({members} = await fetchNow("v1/cluster/usage"));
  } catch (error) {
    return panel(TITLE, null, note(`The usage of the disks is unknown: ${error.message}.`));
  }
  const known = members.filter(member => !member.unknown);
  return panel(TITLE, null,
    ...known.length ? [adviceList(known), usageTable(known), note(describeAccuracy(known))] : [],
    ...members.filter(member => member.unknown).map(member => note(`The usage of ${member.id} is unknown: ${member.unknown}.`)));
}
