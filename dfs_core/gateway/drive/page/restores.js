// Restore deleted files and folders. The drive decides which files return, and gets them all in one request, because
// the files of a database or a repository depend on each other.

import { Batch } from "./batch.js";
import { isFolder, isInside, outermost, parentOf } from "./paths.js";
import * as server from "./server.js";
import { counted, described, quoted } from "./wording.js";

const NOT_DELETED = "Something else has the name now, or it is no longer among the deleted files.";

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
      // The deleted files of a folder's earlier name return under that name.
      const places = new Set(done.filter(({ path }) => !isInside(path, folder)).map(({ path }) => parentOf(path)));
      const where = places.size > 1 || (places.size && done.length > 1) ? ", where they were deleted" : places.size && ` in ${quoted([...places][0])}`;
      return (files ? ` with ${counted(files, "file")}` : "") + (where || "");
    },

    notes(items) {
      const leftOut = items.flatMap(({ plan }) => plan?.left_out ?? []).map((path) => ({ path }));
      const earlier = sum(withEarlier(items, isUndo).map(({ plan }) => plan.earlier));
      const names = leftOut.length === 1 ? described(leftOut) : leftOut.length && `${quoted(leftOut[0].path)} and ${counted(leftOut.length - 1, "other file")}`;
      return [
        names && `Left out ${names}, which could damage or block a document, a database or a repository.`,
        earlier && `${counted(earlier, "file")} ${earlier === 1 ? "was" : "were"} deleted earlier.`,
      ];
    },

    offers(items) {
      const folders = withEarlier(items, isUndo);
      const label = sum(folders.map(({ plan }) => plan.earlier)) === 1 ? "Restore it too" : "Restore them too";
      return [folders.length && { label, run: () => start(folders, { after: 0, folder }) }];
    },
  };
}

/** Return the folders that have got their latest deletion back, as far as it can return, and have an earlier one. */
const withEarlier = (items, isUndo) => items.filter((item) => !isUndo && item.plan?.earlier && (item.isDone || item.error?.isFinal));

const start = (entries, options) => new Batch(restoring(options), outermost(entries).map(({ path }) => ({ path }))).run();

/** Restore entries among the deleted files of `folder`. A folder among them gets back its latest deletion. */
export const restore = (entries, folder) => start(entries, { folder });

/** Restore what was deleted at `entries` since the result `mark` of `server.undoMark`. */
export const undoDeletion = (entries, mark) => start(entries, { after: mark, isUndo: true });
