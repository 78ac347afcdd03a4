// Load the listings that reach into subfolders: the results of a search, and the deleted files.

import { foldersTo, isFolder, isInside, linkTo, pathIn } from "./paths.js";
import * as server from "./server.js";

/** The deleted files of a folder's earlier name lie outside it, so their labels begin where the paths part. */
function labelOf(folder, path) {
  const shared = foldersTo(folder).findLast((above) => isInside(path, above)) ?? "";
  return pathIn(shared, path).replace(/\/$/, "");
}

export async function loadFound(folder, text, signal) {
  const { entries, more } = await server.search(folder, text, signal);
  return { entries: entries.map((entry) => ({ ...entry, label: labelOf(folder, entry.path), link: linkTo(entry.path) })), more };
}

/** Load the first `pages` of the deleted files. */
export async function loadDeleted({ folder, pages }, text, signal) {
  const entries = [];
  let cursor = "";
  let maySee = false;
  for (let loaded = 0; loaded < pages; loaded++) {
    const page = await server.deleted(folder, text, cursor, signal);
    for (const entry of page.entries) {
      const link = linkTo(isFolder(entry.path) ? entry.path : folder, true);
      entries.push({ ...entry, label: labelOf(folder, entry.path), link, isDeleted: true });
    }
    maySee ||= page.maySee;
    cursor = page.next;
    if (!cursor) break;
  }
  return { entries, more: Boolean(cursor), maySee };
}
