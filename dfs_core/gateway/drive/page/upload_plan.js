// Decide where each uploaded file goes. A file replaces another only if the user has seen that one and agreed.

import { ask } from "./dialogs.js";
import { make } from "./elements.js";
import { freePath, isFolder, parentOf } from "./paths.js";
import * as server from "./server.js";
import { counted, printable, quoted, sizeText, timeText } from "./wording.js";

const NAMED_CONFLICTS = 50;

/** A map in which composed and decomposed accents name the same path, as they do in the drive. */
class ByPath extends Map {
  has(path) { return super.has(path.normalize()); }
  get(path) { return super.get(path.normalize()); }
  set(path, value) { return super.set(path.normalize(), value); }
}

/** Return the jobs for `sources` in `folder`: {folder, path, file}, with {etag} of the file to replace, if any. */
export async function planUploads(folder, sources) {
  const jobs = sources.map(({ path, file }) => ({ folder, path: folder + path, file }));
  const existing = await entriesAround(folder, jobs);
  const planned = new ByPath(jobs.map((job) => [job.path, job]));
  const isTaken = (path) => planned.has(path) || existing.has(path) || existing.has(`${path}/`);
  const rename = (job) => planned.set((job.path = freePath(job.path, isTaken)), job);

  // Phones can give several pictures the same name, and a file never replaces a folder.
  const seen = new ByPath();
  for (const job of jobs.filter((one) => one.file)) {
    if (seen.has(job.path) || existing.has(`${job.path}/`)) rename(job);
    seen.set(job.path, job);
  }

  const isNew = (job) => !existing.has(job.path);
  const conflicts = jobs.filter((job) => job.file && !isNew(job));
  const answer = conflicts.length ? await askAbout(conflicts, existing, jobs.length) : "skip";
  if (!answer) return [];
  if (answer === "both") conflicts.forEach(rename);
  if (answer === "replace") {
    for (const job of conflicts) {
      const { path, etag } = existing.get(job.path);
      Object.assign(job, { path, etag });
    }
  }
  return jobs.filter((job) => job.etag || isNew(job));
}

/** Return the entries, by path, of all existing folders into which `jobs` lead. */
async function entriesAround(top, jobs) {
  const wanted = new ByPath([[top, true]]);
  for (const job of jobs) for (let path = parentOf(job.path); !wanted.has(path); path = parentOf(path)) wanted.set(path, true);
  const existing = new ByPath();
  const folders = [top];
  for (const folder of folders) {
    const listing = await server.list(folder).catch((error) => {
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
    const isSame = old.size === file.size && Math.abs(old.time - file.lastModified) < 1000;
    const lines = isSame
      ? [`Same size and date: ${facts(old.size, old.time)}`]
      : [`Here: ${facts(old.size, old.time)}`, `Yours: ${facts(file.size, file.lastModified)}`];
    return make("li", { class: "lines" }, make("span", {}, printable(path.slice(folder.length))), ...lines.map((line) => make("small", {}, line)));
  });
  if (conflicts.length > rows.length) rows.push(make("li", { class: "quiet" }, `and ${(conflicts.length - rows.length).toLocaleString()} more`));
  return ask(
    conflicts.length === 1 ? `${quoted(conflicts[0].path)} is already here` : `${counted(conflicts.length, "file")} are already here`,
    [make("ul", { class: "choices" }, ...rows), make("p", { class: "quiet" }, "A replaced file stays under “Versions” for a while.")],
    [
      total > conflicts.length && { label: "Skip", value: "skip" },
      { label: "Replace", value: "replace" },
      { label: "Keep both", value: "both", style: "primary" },
    ].filter(Boolean),
  );
}
