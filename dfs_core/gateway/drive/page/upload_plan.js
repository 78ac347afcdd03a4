// Decide where each uploaded file goes. A file replaces another only if the user has seen that one and agreed.

import { ask } from "./dialogs.js";
import { make } from "./elements.js";
import { freePath, isFolder, parentOf } from "./paths.js";
import * as server from "./server.js";
import { wholeSeconds } from "./upload_requests.js";
import { counted, printable, quoted, sizeText, timeText } from "./wording.js";

const NAMED_CONFLICTS = 50;

/** A map in which composed and decomposed accents name the same path, as they do in the drive. */
class ByPath extends Map {
  has(path) { return super.has(path.normalize()); }
  get(path) { return super.get(path.normalize()); }
  set(path, value) { return super.set(path.normalize(), value); }
}

const isEqual = (entry, file) => entry?.size === file.size && wholeSeconds(entry.time) === wholeSeconds(file.lastModified);

/** Tell whether the drive has a file at the job's path that equals the job's. */
export async function hasArrived({ path, file }) {
  return isEqual((await entriesAround(parentOf(path), [])).get(path), file);
}

/**
 * Return the jobs for `sources` in `folder`: {folder, path, file}, with {etag} of the file to replace, if any, and with
 * {isEqual} if an equal file is there. `attempt` runs the requests.
 */
export async function planUploads(folder, sources, attempt) {
  const jobs = sources.map(({ path, file }) => ({ folder, path: folder + path, file }));
  const existing = await attempt(() => entriesAround(folder, jobs));
  const planned = new ByPath(jobs.map((job) => [job.path, job]));
  const rename = (job) => {
    const hasOther = (path) => existing.has(`${path}/`) || (existing.has(path) && !isEqual(existing.get(path), job.file));
    job.path = freePath(job.path, (path) => planned.has(path) || hasOther(path));
    job.isEqual = existing.has(job.path); // an earlier upload has kept both
    planned.set(job.path, job);
  };
  const files = jobs.filter((job) => job.file);
  for (const job of files) job.isEqual = isEqual(existing.get(job.path), job.file);

  // Phones can give several pictures the same name, which an equal one keeps. A file never replaces a folder.
  const seen = new ByPath();
  for (const job of files.sort((one, other) => other.isEqual - one.isEqual)) {
    if (seen.has(job.path) || existing.has(`${job.path}/`)) rename(job);
    seen.set(job.path, job);
  }

  const isNew = (job) => !existing.has(job.path);
  const conflicts = files.filter((job) => !job.isEqual && !isNew(job));
  const answer = conflicts.length ? await askAbout(conflicts, existing, jobs.length) : "skip";
  if (!answer) return [];
  if (answer === "both") conflicts.forEach(rename);
  if (answer === "replace") {
    for (const job of conflicts) {
      const { path, etag } = existing.get(job.path);
      Object.assign(job, { path, etag });
    }
  }
  return jobs.filter((job) => job.etag || job.isEqual || isNew(job));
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
  const facts = (size, time) => `${sizeText(size)}, ${timeText(time)}`;
  const rows = conflicts.slice(0, NAMED_CONFLICTS).map(({ folder, path, file }) => {
    const old = existing.get(path);
    const lines = [`Here: ${facts(old.size, old.time)}`, `Yours: ${facts(file.size, file.lastModified)}`];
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
