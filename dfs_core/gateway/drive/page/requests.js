// Send a request to the drive, and turn its failure into a sentence. No request waits for ever: after a silence, the page
// asks whether the drive is still working on it, and gives it up if not.

import { visit } from "./visit.js";

const PATIENCE_MS = 30_000;
const REASONS = {
  0: "The drive does not answer. Check your connection.",
  401: "Your session had ended.",
  404: "This is no longer here. Somebody may have moved or deleted it.",
  409: "The folder is no longer here. Somebody may have moved or deleted it.",
  412: "Somebody has changed this file meanwhile. Look at it again first.",
  423: "Somebody has this open in a program. Try again when it is closed.",
  502: "The drive does not answer.",
  503: "The storage is not available at the moment. Try again in a minute.",
  504: "The drive does not answer.",
  507: "The storage is full. Deleting files here does not help until the person who runs dfs frees their space. Ask them to make room.",
};
const QUOTA_REASONS = {
  exceeded: "The folder is too full. Delete files, or ask for more space.",
  history: "The folder is too full. Ask the person who runs dfs to free its history.",
};
export const TAKEN = "Something here already has this name.";

/**
 * Fires "signedout" when the drive no longer accepts the login, "ended" when it no longer accepts a visitor's link, and
 * "moved" when another machine has taken the shared address.
 */
export const events = new EventTarget();

let holder; // tells the machines of a shared address apart; undefined at any other address
let user;
let login = new AbortController();

/** Send all further requests only as the access key `name`, whatever another tab does to the cookie. */
export function actAs(name) {
  if (name === user) return;
  const ended = login;
  user = name;
  login = new AbortController();
  ended.abort();
}

/** Return a signal that aborts when the user signs out, or signs in with another access key. */
export const loginSignal = () => login.signal;

export const newRequestId = () =>
  [...crypto.getRandomValues(new Uint8Array(16))].map((byte) => byte.toString(16).padStart(2, "0")).join("");

export const pageHeaders = (id, asUser = true) =>
  ({ "X-Dfs-Page": "1", "X-Dfs-Request": id, ...(asUser && user && { "X-Dfs-User": encodeURIComponent(user) }) });

/** Note the header X-Dfs-Holder of an answer, which may be null. */
export function noteHolder(mark) {
  const before = holder;
  holder = mark ?? holder;
  if (before && before !== holder) events.dispatchEvent(new Event("moved"));
}

/** Find out whether the shared address has moved. A request that waits for the answer of a dead machine gets no error. */
export function checkHolder() {
  if (holder) send("GET", "/?session").catch(() => undefined);
}

/**
 * A failed request, with a message for the user. The status is 0 if no answer came.
 * If it `isUnanswered`, the drive may have made the change all the same, or may still be making it.
 */
export class RequestError extends Error {
  /** `header(name)` reads the answer. `reasons` replaces the usual sentences, and a null in it selects the drive's `text`. */
  constructor(status, { requestId, text = "", header = () => null, reasons = {} }) {
    super(reasonOf(status, text, header, reasons));
    this.status = status;
    this.requestId = requestId;
    this.isUnanswered = status === 0 || (status >= 500 && ![501, 507].includes(status));
    this.isTemporary = this.isUnanswered || [401, 408, 429].includes(status);
    this.isConflict = status === 412;
    this.isNameTaken = this.message === TAKEN;
    if (status === 401) events.dispatchEvent(new Event("signedout"));
    if (status === 410 && visit) events.dispatchEvent(new CustomEvent("ended", { detail: this.message }));
  }
}

function reasonOf(status, text, header, reasons) {
  const usual = header("X-Dfs-Full") ? null : (QUOTA_REASONS[header("X-Dfs-Quota")] ?? { ...REASONS, ...reasons }[status]);
  // A proxy in front of the drive sends its errors as HTML, which is no sentence to show.
  const sentence = header("Content-Type")?.startsWith("text/plain") && text.trim().slice(0, 300);
  return usual ?? (sentence || `The drive refused this (status ${status}).`);
}

/** Return whether the drive is working on a request. If not, it never will. */
export const isRunning = (requestId) => send("POST", `/?running=${requestId}`, { read: "json", isBrief: true });

/**
 * Return the body of the answer, as the method `read` of a Response gives it. Throws a RequestError.
 * A request that `isBrief` ends after one silence. With `asAnyUser`, the cookie alone decides who sends it.
 */
export async function send(method, url, { headers, body, signal, reasons, read = "text", isBrief = false, asAnyUser = false } = {}) {
  const requestId = newRequestId();
  const wasOffline = !navigator.onLine;
  const watch = new SilenceWatch(signal, () => !isBrief && isRunning(requestId).catch(() => false));
  const lost = () => {
    const error = new RequestError(0, { requestId });
    error.isUnanswered = !wasOffline || navigator.onLine; // a device that was offline throughout has sent nothing
    throw error;
  };
  try {
    const options = { method, body, signal: watch.signal, headers: { ...pageHeaders(requestId, !asAnyUser), ...headers }, cache: "no-store" };
    const response = await fetch(url, options).catch(lost);
    const header = (name) => response.headers.get(name);
    noteHolder(header("X-Dfs-Holder"));
    const content = new Response(response.body && watch.listenTo(response.body));
    if (response.ok) return await content[read]().catch(lost);
    throw new RequestError(response.status, { requestId, text: await content.text().catch(lost), header, reasons });
  } finally {
    watch.end();
  }
}

/** Aborts its `signal` together with the caller's, and after a silence unless `isAlive()` gives true. */
class SilenceWatch {
  #controller = new AbortController();
  #callerSignal;
  #isAlive;
  #timer;
  #hasEnded = false;
  #abort = () => this.#controller.abort();
  signal = this.#controller.signal;

  constructor(callerSignal, isAlive) {
    this.#callerSignal = callerSignal;
    this.#isAlive = isAlive;
    if (callerSignal?.aborted) this.#abort();
    callerSignal?.addEventListener("abort", this.#abort);
    this.#restart();
  }

  /** Return the same bytes as `stream`. Each piece of them ends the silence. */
  listenTo(stream) {
    const transform = (piece, output) => {
      this.#restart();
      output.enqueue(piece);
    };
    return stream.pipeThrough(new TransformStream({ transform }));
  }

  end() {
    this.#hasEnded = true;
    clearTimeout(this.#timer);
    this.#callerSignal?.removeEventListener("abort", this.#abort);
  }

  #restart() {
    clearTimeout(this.#timer);
    const timer = (this.#timer = setTimeout(async () => {
      const isAlive = await this.#isAlive();
      if (this.#hasEnded || timer !== this.#timer) return;
      if (isAlive) this.#restart();
      else this.#abort();
    }, PATIENCE_MS));
  }
}
