// Turn names, sizes and times into the texts that people read.

import { nameOf } from "./paths.js";
import { visit } from "./visit.js";

const QUOTED_END = 50; // the characters that remain at each end of a name
const UNITS = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });
const DAY = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });
const MINUTE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const MOMENT = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** Replace control characters, and the marks of direction with which "gpj.exe" could pose as "exe.jpg". */
export const printable = (name) => name.replace(/[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, "\ufffd");

export const titleOf = (path) => printable(nameOf(path)) || (visit ? "Shared with you" : "All files");

/** Return the name for a sentence. A very long one would push the sentence's buttons off the screen. */
export function quoted(path) {
  const letters = [...titleOf(path)];
  if (letters.length > 2 * QUOTED_END) letters.splice(QUOTED_END, letters.length - 2 * QUOTED_END, "…");
  return `“${letters.join("")}”`;
}

export const capitalized = (text) => text.replace(/^[a-z]/, (letter) => letter.toUpperCase());
export const counted = (count, noun) => `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;

/** Return the name of a single entry, and otherwise their number. */
export const described = (entries) => (entries.length === 1 ? quoted(entries[0].path) : counted(entries.length, "item"));

/** Return a size as `format_size` does, so that a quota reads the same here, in its refusals and in `dfs-core quota`. */
export function sizeText(bytes) {
  if (bytes < 1024) return counted(Math.round(bytes), "byte");
  let unit = 0;
  for (; bytes >= 999.5; unit++) bytes /= 1024;
  const digits = bytes < 9.995 ? 2 : bytes < 99.95 ? 1 : 0;
  return `${bytes.toLocaleString(undefined, { minimumFractionDigits: digits, maximumFractionDigits: digits })} ${UNITS[unit]}`;
}

/** Return the words that name the author of a version or a deletion after its time, or "" if it has none. */
export const byText = ({ author }) => (author ? ` by ${printable(author)}` : "");

export function timeText(ms) {
  const time = new Date(ms);
  const day = new Date();
  if (time.toDateString() === day.toDateString()) return `Today, ${CLOCK.format(time)}`;
  day.setDate(day.getDate() - 1);
  return time.toDateString() === day.toDateString() ? `Yesterday, ${CLOCK.format(time)}` : DAY.format(time);
}

export const exactTimeText = (ms) => MOMENT.format(ms);
export const untilText = (ms) => `until ${MINUTE.format(ms)}`;

export function durationText(seconds) {
  if (seconds < 55) return counted(Math.ceil(seconds / 5) * 5 || 5, "second");
  return seconds < 5400 ? counted(Math.round(seconds / 60), "minute") : counted(Math.round(seconds / 3600), "hour");
}
