// Apply an action of outcome.js to many items, with one notice for its progress and its verdict.
// The verdict accounts for every item. A refused item does not stop the others, but a lost connection does.
//
// Here, an action also has:
//   activity    as in "Moving…"
//   isJoint     optional; whether all items go into one request
//   detail      optional; returns the words that follow "Moved 3 items", given the items that are done
//   notes       optional; returns further sentences, given all items
//   offers      optional; returns commands such as Undo, given all items

import { notify } from "./dialogs.js";
import { failuresOf, perform, stateOf } from "./outcome.js";
import { loginSignal } from "./requests.js";
import { persistently } from "./retries.js";
import * as server from "./server.js";
import { capitalized, counted, described } from "./wording.js";

const AT_ONCE = 4;
const PROGRESS_MS = 400;
const FINAL_STATUSES = [400, 403, 404, 412]; // the same request would be refused again

const listeners = [];
const sending = new Set(); // the batches that would be cut off if the page were left

export const onChange = (listener) => listeners.push(listener);

/** Show the result of a change, with the cursor on `path` if that is given. */
export const changed = (path) => Promise.all(listeners.map((listener) => listener(path)));

export class Batch {
  #action;
  #items;
  #login = loginSignal();
  #queue = []; // the items of each request that is yet to be sent
  #isStopped = false;
  #waitsForDrive = false;
  #shown;

  constructor(action, items) {
    this.#action = action;
    this.#items = items;
  }

  /** Make the change for the items that are not done, and wait until the listing shows the result. */
  async run() {
    const items = this.#items.filter((item) => !item.isDone && !item.isUnknown);
    for (const item of items) item.error = undefined;
    this.#queue = this.#action.isJoint ? [items] : items.map((item) => [item]).reverse();
    this.#isStopped = this.#waitsForDrive = false;
    this.#shown = undefined;
    const timer = setInterval(() => this.#showProgress(), PROGRESS_MS);
    const outcomes = [];
    sending.add(this);
    await Promise.all(Array.from({ length: AT_ONCE }, () => this.#work(outcomes)));
    sending.delete(this);
    await Promise.all(outcomes);
    clearInterval(timer);
    // The form for signing in hides the notice, and the next user must not read the names.
    if (items.some(({ error }) => error?.status === 401)) await persistently(server.session, this.#login).catch(() => undefined);
    this.#showVerdict();
    await changed();
  }

  /** Send one request after the other. The look at an unknown outcome may take long, so it goes on in `outcomes`. */
  async #work(outcomes) {
    while (this.#queue.length && !this.#login.aborted) {
      const items = this.#queue.pop();
      await new Promise((resolve) => {
        const onWait = () => {
          this.#waitsForDrive = true;
          resolve();
        };
        outcomes.push(perform(this.#action, items, { onDoubt: resolve, onWait }).then(resolve));
      });
      const { error } = items[0];
      if (error?.isTemporary) for (const [untried] of this.#queue.splice(0)) untried.error = error;
    }
  }

  #stop() {
    this.#isStopped = true;
    this.#queue = [];
    this.#showProgress();
  }

  #showProgress() {
    const isStuck = this.#waitsForDrive && !sending.has(this);
    const done = this.#items.filter((item) => item.isDone).length;
    const count = this.#items.length > 1 && !this.#action.isJoint ? ` ${done.toLocaleString()} of ${this.#items.length.toLocaleString()} done` : "";
    const text = isStuck ? this.#sentences().join(" ") : `${this.#isStopped ? "Stopping" : this.#action.activity}…${count}`;
    // The drive finishes a folder that it has begun, so Stop can spare only the items that wait.
    const commands = this.#queue.length ? [{ label: "Stop", run: () => this.#stop() }] : [];
    const shown = `${text} ${commands.length}`;
    if (shown !== this.#shown) notify(text, { commands, problem: isStuck, lasting: true, owner: this });
    this.#shown = shown;
  }

  #sentences() {
    const action = this.#action;
    const isNameless = this.#login.aborted;
    const done = this.#items.filter((item) => item.isDone);
    const what = isNameless ? counted(done.length, "item") : done.length && described(done) + (action.detail?.(done) ?? "");
    return [
      isNameless && "Your earlier session has ended in the middle of a change.",
      done.length && `${capitalized(action.verb)} ${what}.`,
      ...failuresOf(action, this.#items, isNameless),
    ].filter(Boolean);
  }

  #showVerdict() {
    const isOwn = !this.#login.aborted;
    const unfinished = this.#items.filter((item) => !item.isDone);
    const mayWorkLater = (item) => stateOf(item) === "partly" || (stateOf(item) === "undone" && !isFinal(item.error));
    const again = unfinished.some(mayWorkLater) && { label: this.#isStopped ? "Continue" : "Try again", run: () => this.run() };
    const commands = isOwn ? [again, ...(this.#action.offers?.(this.#items) ?? [])].filter(Boolean) : [];
    const notes = isOwn ? (this.#action.notes?.(this.#items) ?? []).filter(Boolean) : [];
    const problem = unfinished.some((item) => item.error);
    const lasting = unfinished.length + notes.length > 0;
    notify([...this.#sentences(), ...notes].join(" "), { commands, problem, lasting, owner: this });
  }
}

const isFinal = (error) => error?.isFinal || FINAL_STATUSES.includes(error?.status);

addEventListener("beforeunload", (event) => {
  if (sending.size) event.preventDefault();
});
