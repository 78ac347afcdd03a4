// Create, rename, move, delete and restore. Each function asks the user, sends the requests and reports the result.

import { filesOf, lastDeletion } from "./deleted_files.js";
import { ask, askName, notify } from "./dialogs.js";
import { icon, make } from "./elements.js";
import { pickFolder } from "./folder_picker.js";
import { kindOf } from "./kinds.js";
import { isFolder, nameOf, parentOf, splitExtension } from "./paths.js";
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

  get isStopped() { return this.#isStopped; }

  async run(entries, step) {
    const pending = entries.values();
    const work = async () => {
      for (const entry of pending) {
        if (this.#isStopped) return;
        await step(entry).then(() => this.done.push(entry), (error) => this.fail(entry, error));
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE }, work));
  }

  fail(entry, error) {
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
    submit: (typed) => typed === old || server.move(path, sibling(path, parentOf(path), typed)),
  });
  if (name) changed(sibling(path, parentOf(path), name));
}

export async function move(entries) {
  const source = parentOf(entries[0].path);
  const target = await pickFolder(entries, source);
  if (target === undefined) changed(); // the user may have created a folder meanwhile
  else await moveInto(target, entries, source);
}

async function moveInto(target, entries, source) {
  const moved = ({ path }) => sibling(path, target, nameOf(path));
  const batch = new Batch("Moving");
  await batch.run(entries, (entry) => server.move(entry.path, moved(entry)).catch((error) => {
    throw error.isNameTaken ? new Error(`Something in ${quoted(target)} already has this name.`) : error;
  }));
  const undo = source && (() => moveInto(source, batch.done.map((entry) => ({ path: moved(entry) }))));
  batch.finish("Moved", { where: ` to ${quoted(target)}`, undo });
}

export async function remove(entries) {
  const names = entries.slice(0, NAMED_ENTRIES).map(({ path }) =>
    make("li", { class: "named" }, icon(kindOf(path)), make("span", {}, titleOf(path))));
  if (entries.length > names.length) names.push(make("li", { class: "quiet" }, `and ${(entries.length - names.length).toLocaleString()} more`));
  const content = [
    entries.length > 1 && make("ul", { class: "choices" }, ...names),
    entries.some(({ path }) => isFolder(path)) && make("p", {}, "A folder is deleted with everything in it."),
    make("p", { class: "quiet" }, "For a while, you can restore files from “Deleted files”."),
  ];
  if (!(await ask(`Delete ${described(entries)}?`, content, [{ label: "Delete", style: "danger", value: true }]))) return;
  const batch = new Batch("Deleting");
  await batch.run(entries.map(({ path, etag }) => ({ path, etag })), async (entry) => {
    if (isFolder(entry.path)) entry.after = await lastDeletion(entry.path); // Undo leaves earlier deletions alone
    await server.remove(entry);
  });
  batch.finish("Deleted", { undo: () => restore(batch.done) });
}

/** Restore deleted files and folders. A file without a `version` gets its newest one. */
export async function restore(entries) {
  const batch = new Batch("Restoring");
  const restoreFile = async (file) => server.restore(file.version ? file : (await server.versions(file.path))[0]);
  await batch.run(entries.filter(({ path }) => !isFolder(path)), restoreFile);
  for (const folder of entries.filter(({ path }) => isFolder(path))) {
    let count = 0;
    try {
      for await (const files of filesOf(folder)) {
        count += files.length;
        await batch.run(files, restoreFile);
        if (batch.isStopped) break;
      }
      if (!count) await batch.run([folder], ({ path }) => server.createFolder(path));
    } catch (error) {
      batch.fail(folder, error);
    }
    if (batch.isStopped) break;
  }
  batch.finish("Restored");
}
