// Start downloads. A browser tells the page nothing about a download, so the drive is asked first whether it would work.

import { changed } from "./batch.js";
import { clearNotice, notify } from "./dialogs.js";
import { make } from "./elements.js";
import { isOneFile, nameOf } from "./paths.js";
import * as server from "./server.js";
import { described } from "./wording.js";

const QUIET_MS = 700;
const preparing = new Set();

/** Download one file, or as one ZIP archive the `entries` below `folder`. */
export async function download(entries, folder) {
  const owner = JSON.stringify(entries.map(({ path, version }) => [path, version]));
  if (preparing.has(owner)) return;
  preparing.add(owner);
  const timer = setTimeout(() => notify("Preparing the download…", { lasting: true, owner }), QUIET_MS);
  try {
    const href = await (isOneFile(entries) ? server.checkedContentUrl(entries[0]) : server.checkedArchiveUrl(folder, entries));
    clearNotice(owner);
    make("a", { href, download: isOneFile(entries) ? nameOf(entries[0].path) : "" }).click();
  } catch (error) {
    const subject = error.status === 401 ? "Nothing was" : `${described(entries)} ${entries.length === 1 ? "was" : "were"} not`;
    const reason = error.status === 404 && entries.length > 1 ? "One of them is no longer here. Select the others again." : error.message;
    notify(`${subject} downloaded. ${reason}`, { problem: true, owner });
    if (error.status === 404) changed();
  } finally {
    clearTimeout(timer);
    preparing.delete(owner);
  }
}
