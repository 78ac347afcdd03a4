// Decide where each uploaded file goes. A file replaces another only if the user has seen that one and agreed.

import { ask } from "./dialogs.js";
import { make } from "./elements.js";
import { freePath, isFolder, parentOf, unnumbered } from "./paths.js";
import * as server from "./server.js";
import { hasContent } from "./upload_comparison.js";
import { dateOf } from "./upload_requests.js";
import { counted, printable, quoted, sizeText, timeText } from "./wording.js";

const NAMED_CONFLICTS = 50;
const COMPARED_AT_ONCE = 3;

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
 * Return the jobs for `sources` in `folder`: {folder, path, file}, with {etag} of the file to replace, if any, with
 * {twin} if a file with its content is there, and with an {error} if that cannot be told.
 * `attempt` runs the requests, and `onProgress` gets the number of files that are left to compare.
 */
export async function planUploads(folder, sources, attempt, onProgress) {
  const jobs = sources.map(({ path, file }) => ({ folder, path: folder + path, file }));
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
  const answer = conflicts.length ? await askAbout(conflicts, existing, jobs.length) : "skip";
  if (!answer) return [];
  if (answer === "both") conflicts.filter((job) => !job.twin).forEach(rename);
  if (answer === "replace") {
    for (const job of conflicts) {
      const { path, etag } = existing.get(job.path);
      Object.assign(job, { path, etag, twin: undefined });
    }
  }
  return jobs.filter((job) => job.etag || job.twin || job.error || !existing.has(job.path));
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
        job.error = Object.assign(error, { isConflict: true }); // so that Retry plans this job again
      }
      onProgress(--left);
    }
  }
  await Promise.all(Array.from({ length: COMPARED_AT_ONCE }, compareRemaining));
}

/** Return the entries such as "a (2).txt", by the path without the number. Those that an upload may replace do not count. */
function numberedCopies(existing, planned) {
  const copies = new ByPath();
  for (const entry of existing.values()) {
    const path = unnumbered(entry.path);
    if (path === entry.path || planned.has(entry.path)) continue;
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
    const listing = await server.list(folder, { hidden: true }).catch((error) => {
      if (error.status === 404) return { entries: [] };
      throw error;
    });
    for (const entry of listing.entries) {
      existing.set(entry.path, entry);
      if (isFolder(entry.path) && wanted.has(entry.path)) folders.push(entry.path);
    }
  }
  return existing;
}

function askAbout(conflicts, existing, total) {
  const facts = (size, time) => (time ? `${sizeText(size)}, ${timeText(time)}` : sizeText(size));
  const rows = conflicts.slice(0, NAMED_CONFLICTS).map(({ folder, path, file }) => {
    const old = existing.get(path);
    const lines = [`Here: ${facts(old.size, old.time)}`, `Yours: ${facts(file.size, dateOf(file))}`];
    return make("li", { class: "lines" }, make("span", {}, printable(path.slice(folder.length))), ...lines.map((line) => make("small", {}, line)));
  });
  if (conflicts.length > rows.length) rows.push(make("li", { class: "quiet" }, `and ${(conflicts.length - rows.length).toLocaleString()} more`));
  return ask(
    conflicts.length === 1 ? `A different ${quoted(conflicts[0].path)} is already here` : `${counted(conflicts.length, "different file")} with these names are already here`,
    [make("ul", { class: "choices" }, ...rows), make("p", { class: "quiet" }, "A replaced file stays under “Versions” for a while.")],
    [
      total > conflicts.length && { label: "Skip", value: "skip" },
      { label: "Replace", value: "replace" },
      { label: "Keep both", value: "both", style: "primary" },
    ].filter(Boolean),
  );
}
