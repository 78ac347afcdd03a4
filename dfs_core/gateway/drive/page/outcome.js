// Make a change, and find out what has really happened. Every change of the page except an upload is made here.
//
// A request without an answer has an unknown outcome. The page then waits until the drive has ended that request, and
// looks at the files before it says anything. It also looks after a refusal, if the drive works file by file.
//
// An action has these members, of which the functions get an array of items:
//   verb        as in "was not moved"
//   prepare     optional; reads what `look` will compare with, and changes nothing
//   send        makes the change; it may return a finding for each item, and otherwise all are done
//   look        returns a finding for each item
//   describe    optional; returns the words for items, in place of their name or number
//   hasSteps    optional; whether a refused request may have made a part of the change
// An item has a `path`. A finding is {isDone: true}, or {left} with the files that a partly changed folder still lacks,
// or {} if nothing has changed, perhaps with an {error} that says why.

import { isRunning, loginSignal } from "./requests.js";
import { persistently } from "./retries.js";
import { capitalized, counted, described, quoted } from "./wording.js";

const POLL_MS = 1000;
const NAMED_FOLDERS = 3;
const WILL_LOOK = "The page will check as soon as the drive answers.";
const INTERRUPTED = "The connection to the drive was interrupted.";

export const stateOf = ({ isDone, isUnknown, left }) => (isDone ? "done" : isUnknown ? "unknown" : left === undefined ? "undone" : "partly");

/** Wait until the drive no longer works on a request. `attempt` runs each question. */
export async function untilEnded(requestId, attempt) {
  while (await attempt(() => isRunning(requestId))) await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}

/**
 * Make the change for `items`, and put the findings into them. An item that is not done gets an `error`.
 * `onDoubt` is called when the outcome has become unknown, and `onWait` whenever the look must wait for the drive.
 */
export async function perform(action, items, { onDoubt, onWait }) {
  const signal = loginSignal();
  const noteAll = (values) => items.forEach((item) => Object.assign(item, values));
  let isSent = false;
  let findings;
  noteAll({ error: undefined, isAbandoned: false });
  try {
    await action.prepare?.(items);
    signal.throwIfAborted();
    isSent = true;
    findings = (await action.send(items)) ?? items.map(() => ({ isDone: true }));
  } catch (error) {
    noteAll({ error });
    const mayBePartial = action.hasSteps?.(items) && ![0, 401, 404].includes(error.status);
    if (!isSent || !(error.isUnanswered || mayBePartial)) return;
    noteAll({ isUnknown: true });
    if (error.isUnanswered) onDoubt?.();
    // Another access key may not see these files, and would take them for gone.
    const attempt = (request) => persistently(request, signal, (obstacle) => obstacle && onWait());
    try {
      if (error.isUnanswered) await untilEnded(error.requestId, attempt);
      findings = await attempt(() => action.look(items));
      signal.throwIfAborted();
    } catch {
      return noteAll({ isAbandoned: true });
    }
  }
  items.forEach((item, at) => Object.assign(item, { isUnknown: false }, findings[at], findings[at].isDone && { error: undefined }));
}

/** Make the change for one `item`, and throw the verdict unless it is done. `show` gets the verdict while it is unknown. */
export async function performOne(action, item, show) {
  const login = loginSignal();
  const verdict = () => failuresOf(action, [item], login.aborted).join(" ");
  await perform(action, [item], { onWait: () => show(verdict()) });
  if (!item.isDone) throw new Error(verdict());
}

/** The page has looked since, so the drive does answer again. */
const reasonOf = (error) => (error.status === 0 && error.isUnanswered ? INTERRUPTED : error.message);

/** Return the sentences about those `items` that are not done, and why. With `isNameless`, they give only numbers. */
export function failuresOf(action, items, isNameless = false) {
  const inState = (state) => items.filter((item) => stateOf(item) === state);
  const [unknown, partly, undone] = ["unknown", "partly", "undone"].map(inState);
  const subject = (some) => `${isNameless ? counted(some.length, "item") : (action.describe ?? described)(some)} ${some.length === 1 ? "was" : "were"}`;
  const rest = ({ left }) => (left ? `, with ${counted(left, "file")} still to go` : "");
  const folders = isNameless || partly.length > NAMED_FOLDERS
    ? [`${subject(partly)} only partly ${action.verb}${rest({ left: partly.reduce((sum, { left }) => sum + left, 0) })}.`]
    : partly.map((item) => `${quoted(item.path)} was only partly ${action.verb}${rest(item)}.`);
  const reasons = [...partly, ...undone].map(({ error }) => error && reasonOf(error));
  const isWaiting = unknown.some((item) => !item.isAbandoned);
  return [
    ...(partly.length ? folders : []),
    undone.length && capitalized(`${subject(undone)} not ${action.verb}.`),
    ...new Set(isNameless ? [] : reasons),
    unknown.length && `It is not known whether ${subject(unknown)} ${action.verb}.`,
    isWaiting && WILL_LOOK,
  ].filter(Boolean);
}
