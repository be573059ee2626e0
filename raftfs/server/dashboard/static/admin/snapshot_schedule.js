// The schedule by which the cluster creates snapshots.

import {getJson, request} from "../api/client.js";
import {amountField, DURATION} from "../common/amount_fields.js";
import {make} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {formatAge} from "../common/format.js";
import {notify, tryOrNotify} from "../common/notifications.js";
import {SETTINGS_URL} from "./history_settings.js";
import {fetchNow, figures, LivePage, note, panel} from "./live_page.js";

const TITLE = "Snapshot schedule";

export const lockWarning = (what, seconds) => make("p", {class: "warn"},
  `Nobody can delete ${what} for ${formatAge(seconds)}, not even with a root token. Until then, the disk space of its files cannot be freed.`);

async function save(schedule) {
  await request("PATCH", SETTINGS_URL, {json: schedule});
  notify(schedule.snapshot_every_s ? "Saved the snapshot schedule" : "Turned off the snapshot schedule");
  schedulePage.reload();
}

async function askSchedule() {
  const before = await getJson(SETTINGS_URL);
  const every = amountField("Create a snapshot every", before.snapshot_every_s || null, DURATION, {empty: "never", min: 1});
  const keep = amountField("Keep each snapshot for", before.snapshot_keep_s, DURATION, {min: 1});
  const locked = make("input", {type: "checkbox", checked: Boolean(before.snapshot_locked)});
  showForm(TITLE, "Save", () => {
    const schedule = {snapshot_every_s: every.read() ?? 0, snapshot_keep_s: keep.read(), snapshot_locked: Number(locked.checked)};
    const shortening = before.snapshot_every_s && 2 * schedule.snapshot_keep_s < before.snapshot_keep_s
      ? make("p", {class: "warn"}, `New snapshots will be kept for ${formatAge(schedule.snapshot_keep_s)} instead of ${formatAge(before.snapshot_keep_s)}.`) : null;
    if (schedule.snapshot_every_s && locked.checked) {
      return showForm("Lock all scheduled snapshots?", "Save and lock", () => save(schedule), ...shortening ? [shortening] : [],
        lockWarning("a scheduled snapshot", schedule.snapshot_keep_s));
    }
    if (!shortening) return save(schedule);
    showForm("Keep snapshots for less time?", "Shorten", () => save(schedule), shortening);
  }, every.element, keep.element, make("label", {class: "fields"}, locked, "Lock each snapshot until it expires"),
  make("p", {class: "soft"}, "Changes affect only later snapshots."));
}

export const schedulePage = new LivePage(TITLE, async () => {
  const {snapshot_every_s: every, snapshot_keep_s: keep, snapshot_locked: locked} = await fetchNow(SETTINGS_URL);
  return panel(TITLE, make("button", {onclick: () => tryOrNotify("Could not load the schedule", askSchedule)}, "Change schedule"),
    every ? figures(["Interval", formatAge(every)], ["Kept for", formatAge(keep)], ["Locked", locked ? "yes" : "no"]) : note("No snapshots are scheduled."));
});
