// Formats numbers and times for people.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const time = new Intl.DateTimeFormat(undefined, {timeStyle: "medium"});
const date = new Intl.DateTimeFormat(undefined, {dateStyle: "medium", timeStyle: "short"});

const short = value => value.toLocaleString(undefined, {maximumFractionDigits: value < 10 ? 1 : 0});

/** 1536 as "1.5 KiB". */
export function bytes(value) {
  let unit = 0;
  while (value >= 1023.5 && unit < UNITS.length - 1) { value /= 1024; unit += 1; }
  return `${short(value)} ${UNITS[unit]}`;
}

export const count = value => value === null || value === undefined ? "–" : value.toLocaleString();

/** 2 as "2 entries". */
export const entriesText = value => `${count(value)} ${value === 1 ? "item" : "items"}`;

/** 2 as "2 files". */
export const filesText = value => `${count(value)} ${value === 1 ? "file" : "files"}`;

export const perSecond = value => `${short(value)}/s`;

export const bytesPerSecond = value => `${bytes(value)}/s`;

/** Milliseconds as "0.8 ms" or "1.2 s". */
export const duration = ms => ms < 1000 ? `${short(ms)} ms` : `${short(ms / 1000)} s`;

/** Return the seconds that are left, roughly: "40 s", "3 min" or "2 h". */
export function timeLeft(seconds) {
  if (seconds < 60) return `${count(Math.ceil(seconds))} s`;
  return seconds < 5400 ? `${count(Math.round(seconds / 60))} min` : `${count(Math.round(seconds / 3600))} h`;
}

/** Return a time: without its date if that is today. */
export function moment(ms) {
  const then = new Date(ms);
  return (then.toDateString() === new Date().toDateString() ? time : date).format(then);
}

const ago = new Intl.RelativeTimeFormat(undefined, {numeric: "auto"});
const day = new Intl.DateTimeFormat(undefined, {dateStyle: "medium"});
const exact = new Intl.DateTimeFormat(undefined, {dateStyle: "full", timeStyle: "long"});
const SKEW_MS = 3600_000; // the cluster's clock may be this far ahead of the browser's
const AGO = [["second", 60], ["minute", 60], ["hour", 24], ["day", 7]];

/** Return a time as "2 minutes ago", or its date if it was more than a week ago or is in the future. */
export function since(ms) {
  if (ms > Date.now() + SKEW_MS) return day.format(ms);
  let passed = Math.max(0, Date.now() - ms) / 1000; // clocks differ
  for (const [unit, most] of AGO) {
    if (passed < most) return ago.format(-Math.floor(passed), unit);
    passed /= most;
  }
  return day.format(ms);
}

/** Return a time with date, hour, minute and second. */
export const exactly = ms => exact.format(ms);
