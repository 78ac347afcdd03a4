// Create, rename, move, delete and restore. Each function asks the user, sends the requests and reports the result.

import { ask, askName, notify, report } from "./dialogs.js";
import { icon, make } from "./elements.js";
import { pickFolder } from "./folder_picker.js";
import { kindOf } from "./kinds.js";
import { linkWarning, reportResumedLinks } from "./links.js";
import { isFolder, isOneFile, nameOf, parentOf, splitExtension } from "./paths.js";
import * as server from "./server.js";
import { counted, described, quoted, titleOf } from "./wording.js";

const AT_ONCE = 4;
const NAMED_ENTRIES = 50;
const PROGRESS_MS = 500;

/** Fires "change" after a change, with the path that deserves the cursor, if any, as its `detail`. */
export const events = new EventTarget();
export const changed = (path) => events.dispatchEvent(new CustomEvent("change", { detail: path }));

/** Many requests for one wish of the user. A refused entry does not stop the others, but a lost connection does. */
class Batch {
  done = [];
  #failures = [];
  #isStopped = false;
  #timer;

  constructor(activity) {
    const stop = { label: "Stop", run: () => (this.#isStopped = true) };
    let shown;
    this.#timer = setInterval(() => {
      if (shown === this.done.length || this.#isStopped) return;
      shown = this.done.length;
      notify(`${activity}… ${shown ? `${shown.toLocaleString()} done` : ""}`, { command: stop, lasting: true });
    }, PROGRESS_MS);
  }

  async run(entries, step) {
    const pending = entries.values();
    const work = async () => {
      for (const entry of pending) {
        if (this.#isStopped) return;
        await step(entry).then(() => this.done.push(entry), (error) => this.#fail(entry, error));
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, work));
  }

  #fail(entry, error) {
    this.#failures.push({ entry, error });
    this.#isStopped ||= Boolean(error.isTemporary);
  }

  /** Report what was done, with `verb` in the past tense, and what was not. */
  finish(verb, { where = "", undo } = {}) {
    clearInterval(this.#timer);
    const [first, ...others] = this.#failures;
    const subject = first && quoted(first.entry.path) + (others.length ? ` and ${counted(others.length, "other")} were` : " was");
    const sentences = [
      this.done.length && `${verb} ${described(this.done)}${where}.`,
      first && `${subject} not ${verb.toLowerCase()}. ${first.error.message}`,
    ];
    const command = undo && this.done.length > 0 && { label: "Undo", run: undo };
    notify(sentences.filter(Boolean).join(" ") || `Nothing was ${verb.toLowerCase()}.`, { problem: Boolean(first), command });
    changed();
  }
}

const sibling = (path, folder, name) => folder + name + (isFolder(path) ? "/" : "");

export async function createFolder(folder) {
  const name = await askName({ title: "New folder", label: "Create", submit: (typed) => server.createFolder(`${folder}${typed}/`) });
  if (name) changed(`${folder}${name}/`);
}

export async function rename({ path }) {
  const old = nameOf(path);
  const name = await askName({
    title: `Rename ${quoted(path)}`,
    label: "Rename",
    name: old,
    selected: (isFolder(path) ? old : splitExtension(old)[0]).length,
    warning: linkWarning([{ path }]),
    submit: (typed) => typed === old || server.move(path, sibling(path, parentOf(path), typed)),
  });
  if (!name) return;
  const renamed = sibling(path, parentOf(path), name);
  changed(renamed);
  if (name !== old) await reportResumedLinks(renamed);
}

export async function move(entries) {
  const folder = await pickFolder(entries, parentOf(entries[0].path));
  if (folder === undefined) return changed(); // the user may have created a folder meanwhile
  const batch = await moveAll(entries.map(({ path }) => ({ path, target: sibling(path, folder, nameOf(path)) })));
  // The results of a search come from several folders, and each returns to its own.
  const back = batch.done.map(({ path, target }) => ({ path: target, target: path }));
  const undo = async () => (await moveAll(back)).finish("Moved", { where: " back" });
  batch.finish("Moved", { where: ` to ${quoted(folder)}`, undo });
}

async function moveAll(moves) {
  const batch = new Batch("Moving");
  await batch.run(moves, ({ path, target }) => server.move(path, target).catch((error) => {
    throw error.isNameTaken ? new Error(`Something in ${quoted(parentOf(target))} already has this name.`) : error;
  }));
  return batch;
}

export async function remove(entries) {
  const names = entries.slice(0, NAMED_ENTRIES).map(({ path }) =>
    make("li", { class: "named" }, icon(kindOf(path)), make("span", {}, titleOf(path))));
  if (entries.length > names.length) names.push(make("li", { class: "quiet" }, `and ${(entries.length - names.length).toLocaleString()} more`));
  const content = [
    entries.length > 1 && make("ul", { class: "choices" }, ...names),
    entries.some(({ path }) => isFolder(path)) && make("p", {}, "A folder is deleted with everything in it."),
    linkWarning(entries),
    make("p", { class: "quiet" }, "For a while, you can restore files from “Deleted files”."),
  ];
  if (!(await ask(`Delete ${described(entries)}?`, content, [{ label: "Delete", style: "danger", value: true }]))) return;
  const batch = new Batch("Deleting");
  const starts = [];
  await batch.run(entries, async (entry) => starts.push(await server.remove(entry)));
  const earliest = starts.filter(Boolean).sort((a, b) => a - b)[0];
  batch.finish("Deleted", { undo: () => restore(batch.done, earliest) });
}

/** Restore deleted files and folders. The drive decides which files of a folder return. */
export async function restore(entries, after = 0) {
  notify("Restoring…", { lasting: true });
  try {
    const { files, folders, left_out: leftOut, failed, reason } = await server.undelete(entries, after);
    const what = isOneFile(entries) ? described(entries) : counted(files || folders, "item");
    const sentences = [
      files + folders ? `Restored ${what}.` : "Nothing was restored.",
      leftOut && `Left out ${counted(leftOut, "old file")} that could damage or block a document, a database or a repository.`,
      failed && `${counted(failed, "item")} could not be restored. ${reason}`,
    ];
    notify(sentences.filter(Boolean).join(" "), { problem: failed > 0, lasting: failed + leftOut > 0 });
  } catch (error) {
    report(error);
  }
  changed();
}
