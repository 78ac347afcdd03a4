// Create, rename, move and delete. Each function asks the user, and leaves the requests and the verdict to outcome.js.

import { Batch, changed } from "./batch.js";
import { ask, askName } from "./dialogs.js";
import { icon, make } from "./elements.js";
import { askNewFolder, pickFolder } from "./folder_picker.js";
import { kindOf } from "./kinds.js";
import { linkWarning, reportResumedLinks } from "./links.js";
import { performOne } from "./outcome.js";
import { isFolder, nameOf, outermost, parentOf, splitExtension } from "./paths.js";
import { undoDeletion } from "./restores.js";
import * as server from "./server.js";
import { uploadStates } from "./upload_states.js";
import { counted, described, quoted, titleOf } from "./wording.js";

const NAMED_ENTRIES = 50;

const sibling = (path, folder, name) => folder + name + (isFolder(path) ? "/" : "");
const hasSteps = ([{ path }]) => isFolder(path);
const finalError = (text) => Object.assign(new Error(text), { isFinal: true });

/** The rest of the upload would create the folder again, or fail. */
function refuseDuringUpload(path) {
  if (isFolder(path) && uploadStates.hasPendingIn(path)) throw new Error("Files are being uploaded into it. Wait until they have arrived.");
}

/** The action for items {path, target}. An item with a `rival` has the same target as an earlier one. */
const moving = {
  verb: "moved",
  activity: "Moving",
  hasSteps,

  async prepare([item]) {
    refuseDuringUpload(item.path);
    if (item.rival) throw finalError("Another of the selected items has the same name.");
    if (isFolder(item.path)) item.before ??= await server.look([item.path, item.target]);
  },

  async send([{ path, target, isTyped }]) {
    await server.move(path, target, isTyped);
  },

  async look([{ path, target, before, error }]) {
    const [source, arrived] = await server.look([path, target]);
    if (!source && arrived) return [{ isDone: true }];
    if (!source || !arrived || !before) return [{}];
    // Files that somebody adds to the source meanwhile can make up for those that have left.
    const hasGrown = !error.isNameTaken && arrived.files > (before[1]?.files ?? 0);
    if (!hasGrown && source.files >= before[0]?.files) return [{}];
    return [{ left: source.files, ...(error.isConflict && { error: new Error("Somebody has changed its files meanwhile.") }) }];
  },
};

const deleting = {
  verb: "deleted",
  activity: "Deleting",
  hasSteps,

  async prepare([item]) {
    refuseDuringUpload(item.path);
    if (isFolder(item.path) && !item.before) [[item.before], item.mark] = await Promise.all([server.look([item.path]), server.undoMark(item.path)]);
  },

  async send([item]) {
    await server.remove(item);
  },

  async look([{ path, before }]) {
    const [found] = await server.look([path]);
    if (!found) return [{ isDone: true }];
    return [isFolder(path) && found.files < before?.files ? { left: found.files } : {}];
  },

  offers(items) {
    const affected = items.filter((item) => item.isDone || item.left !== undefined);
    const marks = affected.filter(({ path }) => isFolder(path)).map(({ mark }) => mark);
    const earliest = marks.sort((a, b) => a - b)[0] ?? 0;
    return [affected.length && { label: "Undo", run: () => undoDeletion(affected, earliest) }];
  },
};

export async function createFolder(folder) {
  const created = await askNewFolder(folder);
  if (created) changed(created);
}

export async function rename({ path }) {
  const old = nameOf(path);
  const items = new Map(); // by the typed name, so that a second attempt knows how far the first one has come
  const submit = async (typed, show) => {
    if (typed === old) return;
    const target = sibling(path, parentOf(path), typed);
    if (!items.has(typed)) items.set(typed, { path, target, isTyped: true });
    try {
      await performOne({ ...moving, verb: "renamed" }, items.get(typed), show);
    } catch (error) {
      if (items.get(typed).left !== undefined) error.message += " Choose Rename again to finish.";
      changed();
      throw error;
    }
  };
  const name = await askName({
    title: `Rename ${quoted(path)}`,
    label: "Rename",
    name: old,
    selected: (isFolder(path) ? old : splitExtension(old)[0]).length,
    warning: linkWarning([{ path }]),
    submit,
  });
  if (!name) return;
  const renamed = sibling(path, parentOf(path), name);
  changed(renamed);
  if (name !== old) await reportResumedLinks(renamed);
}

export async function move(selection) {
  const entries = outermost(selection);
  const folder = await pickFolder(entries, parentOf(entries[0].path));
  if (typeof folder !== "string") return changed(); // the user may have created a folder meanwhile
  // The results of a search come from several folders. Some may be in the target already, and names may repeat.
  const items = entries.filter(({ path }) => parentOf(path) !== folder).map(({ path }) => ({ path, target: sibling(path, folder, nameOf(path)) }));
  const firstByTarget = new Map();
  for (const item of items) {
    item.rival = firstByTarget.get(item.target);
    if (!item.rival) firstByTarget.set(item.target, item);
  }
  const stayed = entries.length - items.length;
  const undo = () => {
    const back = items.filter((item) => item.isDone).map(({ path, target }) => ({ path: target, target: path }));
    return new Batch({ ...moving, verb: "moved back" }, back).run();
  };
  await new Batch({
    ...moving,
    detail: () => ` to ${quoted(folder)}`,
    notes: () => [stayed && `${counted(stayed, "item")} ${stayed === 1 ? "was" : "were"} there already.`],
    offers: () => [items.some((item) => item.isDone) && { label: "Undo", run: undo }],
  }, items).run();
}

export async function remove(selection) {
  const entries = outermost(selection);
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
  await new Batch(deleting, entries.map(({ path, etag }) => ({ path, etag }))).run();
}
