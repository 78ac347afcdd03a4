// The dialog with the earlier versions of a file.

import { Batch } from "./batch.js";
import { buttonRow, openDialog } from "./dialogs.js";
import { download } from "./downloads.js";
import { button, iconButton, make } from "./elements.js";
import { openPreview } from "./preview.js";
import * as server from "./server.js";
import { byText, exactTimeText, quoted, sizeText } from "./wording.js";

/** Return the action for an item {path, version, etag, time}. It replaces only the file with the ETag `current`. */
const restoringOver = (current) => ({
  verb: "restored",
  activity: "Restoring",
  send: async ([version]) => void (await server.restore(version, current)),
  look: async ([{ path, etag }]) => (await server.look([path])).map((found) => ({ isDone: found?.etag === etag })),
  detail: ([{ time }]) => ` to the version of ${exactTimeText(time)}`,
});

export function showVersions(file, mayRestore) {
  const list = make("ul", { class: "choices" }, make("li", { class: "quiet" }, "Loading…"));
  const hint = make("p", { class: "quiet" });
  const close = button({ label: "Close", run: () => dialog.close() });
  const dialog = openDialog("versions", `Versions of ${quoted(file.path)}`, hint, list, buttonRow(close));
  let preview;
  let current; // the version that this list shows as current; the folder's listing may be older

  async function restore(version) {
    preview?.close();
    dialog.close();
    await dialog.closed;
    await new Batch(restoringOver(current?.etag), [{ ...version }]).run();
  }

  const downloadOf = (version) => ({ label: "Download this version", icon: "download", run: () => download([version]) });
  const restoreOf = (version) => mayRestore && !version.current && { label: "Restore", icon: "restore", run: () => restore(version) };
  const detail = (version) => `${version.current ? "Current version" : "Version"} of ${exactTimeText(version.time)}${byText(version)}`;
  const commands = (version) => [{ ...downloadOf(version), label: "Download" }, restoreOf(version)].filter(Boolean);

  function row(version, index, versions) {
    const onclick = () => void (preview = openPreview(versions, index, { detail, commands }));
    const restoration = restoreOf(version);
    return make("li", {},
      make("button", { class: "plain lines", title: "Preview", onclick },
        make("span", {}, exactTimeText(version.time)), make("small", {}, sizeText(version.size) + byText(version))),
      iconButton(downloadOf(version)),
      restoration ? button({ ...restoration, icon: undefined }) : version.current && make("span", { class: "badge" }, "Current"));
  }

  server.versions(file.path).then((versions) => {
    current = versions.find((version) => version.current);
    hint.textContent = versions.length > 1
      ? "Choose a version to look at it. If you restore one, the current version stays in this list."
      : "This file has no earlier versions.";
    list.replaceChildren(...versions.map(row));
    list.querySelector("button")?.focus();
  }, (error) => list.replaceChildren(make("li", { class: "problem", role: "alert" }, error.message)));
}
