// Restore deleted files and folders. The drive decides which files return, and gets them all in one request, because
// the files of a database or a repository depend on each other.

import { Batch } from "./batch.js";
import { isFolder, isInside, outermost, parentOf } from "./paths.js";
import * as server from "./server.js";
import { counted, quoted } from "./wording.js";

const NOT_DELETED = "Something else has the name now, or it is no longer among the deleted files.";
const underWay = new Set();

const sizeOf = ({ files, folders }) => files + folders;
const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

/** Return the finding for an item of which nothing could return. */
const refusal = ({ left_out: leftOut }) =>
  ({ error: Object.assign(new Error(leftOut.length ? "" : NOT_DELETED), { isFinal: true }) });

/**
 * Return the action. `after` and `isUndo` are those of `server.undelete`, and `folder` is the one that the user has open.
 * An item gets the drive's `plan` from before the first attempt, and the number of `files` that have returned.
 */
function restoring({ after, isUndo = false, folder = "" }) {
  // Once the latest deletion is restored, an earlier one would be the latest.
  const optionsFor = (items) => ({ after: after ?? (items.length === 1 ? items[0].plan?.after : undefined), isUndo });
  return {
    verb: "restored",
    activity: "Restoring",
    isJoint: true,
    hasSteps: () => true,

    async prepare(items) {
      const plans = await server.undelete(items, { ...optionsFor(items), checkOnly: true });
      items.forEach((item, at) => (item.plan ??= plans[at]));
    },

    async send(items) {
      const results = await server.undelete(items, optionsFor(items));
      return results.map((result, at) => (sizeOf(result) ? { isDone: true, files: (items[at].files ?? 0) + result.files } : refusal(result)));
    },

    async look(items) {
      const check = (some, from) => server.undelete(some, { after: from, isUndo, checkOnly: true });
      const rests = await check(items, after);
      for (const [at, item] of items.entries()) {
        if (isFolder(item.path) && rests[at].after !== item.plan.after) [rests[at]] = await check([item], item.plan.after);
      }
      return items.map(({ plan }, at) => {
        const files = plan.files - rests[at].files;
        if (!sizeOf(plan)) return refusal(plan);
        if (!sizeOf(rests[at])) return { isDone: true, files };
        return files > 0 ? { left: rests[at].files, files } : {};
      });
    },

    detail(done) {
      const files = done.some(({ path }) => isFolder(path)) && sum(done.map((item) => item.files));
      return (files ? ` with ${counted(files, "file")}` : "") + placeText(done, folder);
    },

    notes(items) {
      const leftOut = items.flatMap(({ plan }) => plan?.left_out ?? []);
      const earlier = sum(withEarlier(items, isUndo).map(({ plan }) => plan.earlier));
      const others = leftOut.length > 1 ? ` and ${counted(leftOut.length - 1, "other file")}` : "";
      return [
        leftOut.length && `Left out ${quoted(leftOut[0])}${others}, which could damage or block a document, a database or a repository.`,
        earlier && `${counted(earlier, "file")} ${earlier === 1 ? "was" : "were"} deleted earlier.`,
      ];
    },

    offers(items) {
      const folders = withEarlier(items, isUndo);
      const label = sum(folders.map(({ plan }) => plan.earlier)) === 1 ? "Restore it too" : "Restore them too";
      return [folders.length && { label, run: () => run(folders, { after: 0, folder }) }];
    },
  };
}

/** The deleted files of a folder's earlier name return under that name, where the user would not look for them. */
function placeText(done, folder) {
  const outside = done.filter(({ path }) => !isInside(path, folder));
  if (!outside.length) return "";
  const place = quoted(parentOf(outside[0].path));
  return done.length === 1 ? ` in ${place}` : `, each where it was deleted, such as in ${place}`;
}

/** Return the folders that have got their latest deletion back, as far as it can return, and have an earlier one. */
const withEarlier = (items, isUndo) => items.filter((item) => !isUndo && item.plan?.earlier && (item.isDone || item.error?.isFinal));

const run = (entries, options) => new Batch(restoring(options), outermost(entries).map(({ path }) => ({ path }))).run();

/** Restore entries among the deleted files of `folder`. A folder among them gets back its latest deletion. */
export async function restore(entries, folder) {
  // The button stays until the listing is loaded again, and a second tap would restore an earlier deletion.
  if (entries.some(({ path }) => underWay.has(path))) return;
  for (const { path } of entries) underWay.add(path);
  await run(entries, { folder });
  for (const { path } of entries) underWay.delete(path);
}

/** Restore what was deleted at `entries` since the result `mark` of `server.undoMark`. */
export const undoDeletion = (entries, mark) => run(entries, { after: mark, isUndo: true });
