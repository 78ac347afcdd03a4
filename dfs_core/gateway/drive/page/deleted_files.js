// List deleted files so that a deleted folder is one row, and find the files that such a row stands for.

import { foldersTo } from "./paths.js";
import * as server from "./server.js";

const PAUSE_MS = 60_000; // deletions in one folder that are further apart than this are separate rows

/**
 * Return the rows for the deleted `files` below `folder`, which come newest first; `more` tells that older ones exist.
 * The row of a subfolder stands for the deletions in it that are later than `after`, and not later than `time`.
 */
export function groupDeleted(folder, files, more) {
  const rows = [];
  const latest = new Map();
  for (const file of files) {
    const path = foldersTo(file.label).length > 1 ? folder + foldersTo(file.label)[0] : undefined;
    let group = latest.get(path);
    if (!path || !group || group.files.at(-1).time - file.time > PAUSE_MS) {
      if (group) group.after = file.time;
      rows.push((group = { path, label: path?.slice(folder.length, -1), files: [], size: 0, time: file.time, after: 0 }));
      if (path) latest.set(path, group);
    }
    group.files.push(file);
    group.size += file.size;
  }
  for (const group of latest.values()) group.isCut = more && group.files.at(-1).time - files.at(-1).time <= PAUSE_MS;
  return rows.map((row) => (row.files.length === 1 ? row.files[0] : { ...row, id: `${row.path} ${row.time}` }));
}

/** Return the time of the last deletion in a folder. The cluster's clock may differ from the browser's. */
export const lastDeletion = async (folder) => (await server.deleted(folder)).files[0]?.time ?? 0;

/** Yield the deleted files of a folder's row in batches. The drive lists only the newest, so restore each batch first. */
export async function* filesOf({ path, after, time = Infinity }) {
  const seen = new Set();
  for (let more = true; more; ) {
    const page = await server.deleted(path);
    const files = page.files.filter((file) => file.time > after && file.time <= time && !seen.has(file.path));
    for (const file of files) seen.add(file.path);
    more = page.more && page.files.at(-1).time > after;
    if (more && !files.length) throw new Error("Restore the files that were deleted from it later first.");
    yield files;
  }
}
