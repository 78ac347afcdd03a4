// Decide where each uploaded file goes. A file replaces another only if the user has seen that one and agreed.

import { ask, DISPLACED } from "./dialogs.js";
import { make } from "./elements.js";
import { freePath, isFolder, parentOf, unnumbered } from "./paths.js";
import * as server from "./server.js";
import { hasContent } from "./upload_comparison.js";
import { dateOf } from "./upload_requests.js";
import { counted, printable, quoted, sizeText, timeText } from "./wording.js";

const NAMED_CONFLICTS = 50;
const COMPARED_AT_ONCE = 3;
export const SAME_CONTENT = { text: "same content" };

/** A map in which composed and decomposed accents name the same path, as they do in the drive. */
class ByPath extends Map {
  has(path) { return super.has(path.normalize()); }
  get(path) { return super.get(path.normalize()); }
  set(path, value) { return super.set(path.normalize(), value); }
}

/** Tell whether the drive has a file at the job's path that equals the job's. */
export async function hasArrived({ path, file }, attempt) {
  const existing = await attempt(() => entriesAround(parentOf(path), []));
  return hasContent(existing.get(path), file, attempt);
}

/**
 * Return the plan for each of the `chosen` jobs in `folder`, or undefined if the user cancels. A plan has the {path} to which
 * the job goes, with {etag} of the file to replace, if any, with a {reason} to skip it, or with an {error}.
 * `attempt` runs the requests, and `onProgress` gets the number of files that are left to compare.
 */
export async function planUploads(folder, chosen, attempt, onProgress) {
  const jobs = chosen.map(({ path, file }) => ({ folder, path, file }));
  const existing = await attempt(() => entriesAround(folder, jobs));
  const planned = new ByPath(jobs.map((job) => [job.path, job]));
  const rename = (job) => {
    job.path = freePath(job.path, (path) => planned.has(path) || existing.has(path) || existing.has(`${path}/`));
    planned.set(job.path, job);
  };
  const files = jobs.filter((job) => job.file);
  const copies = numberedCopies(existing, planned);
  const candidates = ({ path, file }) => [existing.get(path), ...(copies.get(path) ?? [])].filter((entry) => entry?.size === file.size);
  await findTwins(files.filter((job) => candidates(job).length), candidates, attempt, onProgress);

  // Phones can give several pictures the same name, which an equal one keeps. A file never replaces a folder.
  const keepsName = (job) => job.twin && job.twin === existing.get(job.path);
  const seen = new ByPath(files.filter(keepsName).map((job) => [job.path, job]));
  for (const job of files.filter(({ twin, error }) => !twin && !error)) {
    if (seen.has(job.path) || existing.has(`${job.path}/`)) rename(job);
    seen.set(job.path, job);
  }

  // A file that is chosen alone gets the question even if both were kept earlier, so that it can still replace the other.
  const isSettled = (job) => job.error || !existing.has(job.path) || (files.length > 1 ? job.twin : keepsName(job));
  const conflicts = files.filter((job) => !isSettled(job));
  const answer = conflicts.length ? await attempt(() => askAbout(conflicts, existing, jobs.length)) : "skip";
  if (!answer) return undefined;
  for (const job of conflicts) {
    const { path, etag } = existing.get(job.path);
    if (answer === "replace") Object.assign(job, { path, etag, twin: undefined });
    else if (answer === "skip") job.isDeclined = true;
    else if (!job.twin) rename(job);
  }
  return new Map(jobs.map((job, at) => [chosen[at], { path: job.path, etag: job.etag, error: job.error, reason: reasonToSkip(job) }]));
}

function reasonToSkip({ path, twin, isDeclined }) {
  if (twin) return twin.path.normalize() === path.normalize() ? SAME_CONTENT : { text: `already here as ${quoted(twin.path)}` };
  return isDeclined && { text: "a different file has this name", isDeclined };
}

/** Give each job the first of its `candidates` that has its content as `twin`. */
async function findTwins(jobs, candidates, attempt, onProgress) {
  let left = jobs.length;
  if (!left) return;
  onProgress(left);
  const remaining = jobs.values();
  async function compareRemaining() {
    for (const job of remaining) {
      try {
        for (const entry of candidates(job)) {
          if (!job.twin && (await hasContent(entry, job.file, attempt))) job.twin = entry;
        }
      } catch (error) {
        if (error.name === "AbortError") throw error;
        job.error = error;
      }
      onProgress(--left);
    }
  }
  await Promise.all(Array.from({ length: COMPARED_AT_ONCE }, compareRemaining));
}

/**
 * Return the entries such as "a (2).txt" that an earlier upload may have named, by the path without the number.
 * It does so only if that path is taken, and counts up from 2, so "Budget (2026).xlsx" is a name of its own.
 * Entries that this upload may replace do not count.
 */
function numberedCopies(existing, planned) {
  const copies = new ByPath();
  for (const entry of existing.values()) {
    const [path, number] = unnumbered(entry.path);
    const isTaken = existing.has(path) || existing.has(`${path}/`);
    if (number < 2 || number > existing.size + 1 || !isTaken || planned.has(entry.path)) continue;
    if (!copies.has(path)) copies.set(path, []);
    copies.get(path).push(entry);
  }
  return copies;
}

/** Return the entries, by path, of all existing folders into which `jobs` lead. */
async function entriesAround(top, jobs) {
  const wanted = new ByPath([[top, true]]);
  for (const job of jobs) for (let path = parentOf(job.path); !wanted.has(path); path = parentOf(path)) wanted.set(path, true);
  const existing = new ByPath();
  const folders = [top];
  for (const folder of folders) {
    for (const entry of await server.entriesIfAny(folder)) {
      existing.set(entry.path, entry);
      if (isFolder(entry.path) && wanted.has(entry.path)) folders.push(entry.path);
    }
  }
  return existing;
}

/** Return the user's answer. If Back or the end of the session closes the question, this throws, so that it is asked again. */
async function askAbout(conflicts, existing, total) {
  const facts = (size, time) => (time ? `${sizeText(size)}, ${timeText(time)}` : sizeText(size));
  const rows = conflicts.slice(0, NAMED_CONFLICTS).map(({ folder, path, file }) => {
    const old = existing.get(path);
    const lines = [`Here: ${facts(old.size, old.time)}`, `Yours: ${facts(file.size, dateOf(file))}`];
    return make("li", { class: "lines" }, make("span", {}, printable(path.slice(folder.length))), ...lines.map((line) => make("small", {}, line)));
  });
  if (conflicts.length > rows.length) rows.push(make("li", { class: "quiet" }, `and ${(conflicts.length - rows.length).toLocaleString()} more`));
  const answer = await ask(
    conflicts.length === 1 ? `A different ${quoted(conflicts[0].path)} is already here` : `${counted(conflicts.length, "different file")} with these names are already here`,
    [make("ul", { class: "choices" }, ...rows), make("p", { class: "quiet" }, "A replaced file stays under “Versions” for a while.")],
    [
      total > conflicts.length && { label: "Skip", value: "skip" },
      { label: "Replace", value: "replace" },
      { label: "Keep both", value: "both", style: "primary" },
    ].filter(Boolean),
  );
  if (answer === DISPLACED) throw Object.assign(new Error("The upload needs your answer."), { isTemporary: true });
  return answer;
}
