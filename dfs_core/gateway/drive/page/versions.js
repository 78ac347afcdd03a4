// The dialog with the earlier versions of a file.

import { buttonRow, notify, openDialog, report } from "./dialogs.js";
import { button, iconButton, make } from "./elements.js";
import { openPreview } from "./preview.js";
import * as server from "./server.js";
import { byText, exactTimeText, quoted, sizeText } from "./wording.js";

/** Show the versions of a file. Return whether the user has restored one. */
export async function showVersions(file, mayRestore) {
  const list = make("ul", { class: "choices" }, make("li", { class: "quiet" }, "Loading…"));
  const hint = make("p", { class: "quiet" });
  const close = button({ label: "Close", run: () => dialog.close() });
  const dialog = openDialog("versions", `Versions of ${quoted(file.path)}`, hint, list, buttonRow(close));
  let preview;
  let restoring;

  async function restore(version) {
    try {
      await server.restore(version, file.etag);
      preview?.close();
      dialog.close();
      await dialog.closed;
      notify(`Restored ${quoted(file.path)} to the version of ${exactTimeText(version.time)}.`);
      return true;
    } catch (error) {
      restoring = undefined;
      report(error);
      return false;
    }
  }

  const downloadOf = (version) => ({ label: "Download this version", icon: "download", run: () => server.download(version) });
  const restoreOf = (version) => mayRestore && !version.current &&
    { label: "Restore", icon: "restore", run: () => (restoring ??= restore(version)) };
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
    hint.textContent = versions.length > 1
      ? "Choose a version to look at it. If you restore one, the current version stays in this list."
      : "This file has no earlier versions.";
    list.replaceChildren(...versions.map(row));
    list.querySelector("button")?.focus();
  }, (error) => list.replaceChildren(make("li", { class: "problem", role: "alert" }, error.message)));
  await dialog.closed;
  return Boolean(await restoring);
}
