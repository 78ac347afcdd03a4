// The requests that store a file, whole or in parts. They use XMLHttpRequest, because fetch reports no progress.

import { urlOf } from "./paths.js";
import { checkHolder, events, newRequestId, noteHolder, pageHeaders, RequestError } from "./requests.js";
import { expecting } from "./server.js";

const SOURCE_CHANGED = "This file has changed or gone since you chose it. Choose it again.";
const SILENCE_MS = 120000; // a connection can die without notice
const CHECK_HOLDER_MS = 2000;
const DAY_MS = 86_400_000;
const REASONS = {
  412: "Another file has this name now. Retry to decide which one to keep.",
  413: "A proxy in front of the drive refuses uploads of this size. Ask the person who runs dfs to raise its limit.",
};

/** Return the date of a chosen file, unless it is missing or absurd. Some pickers give 0, shifted by the time zone. */
export function dateOf({ lastModified }) {
  return lastModified > DAY_MS && lastModified < Date.now() + DAY_MS ? lastModified : undefined;
}

export const sourceChanged = () => new Error(SOURCE_CHANGED);
export const bytesOf = (blob) => blob.arrayBuffer().catch(() => Promise.reject(sourceChanged()));
export const isReadable = (blob) => bytesOf(blob.size ? blob.slice(0, 1) : blob).then(() => true, () => false);

/** Browsers compute checksums only for pages from HTTPS or from localhost. */
export const hasChecksums = () => Boolean(crypto.subtle);

export async function checksumOf(blob, signal) {
  signal?.throwIfAborted();
  const digest = await crypto.subtle.digest("SHA-256", await bytesOf(blob));
  return btoa(String.fromCharCode(...new Uint8Array(digest)));
}

/** Without a date, the file gets the time of its upload. */
function headersOf({ file, etag }) {
  const date = dateOf(file);
  return { ...expecting(etag), ...(date && { "X-OC-Mtime": Math.floor(date / 1000) }) };
}

const stepUrl = ({ id, path }, step) => urlOf(path, `${step}&upload=${id}`);

/** Send the request that stores the file. Until the drive has answered it, its id is the job's `requestId`. */
async function commit(job, method, url, options) {
  const earlier = job.requestId;
  try {
    await send(method, url, { ...options, headers: headersOf(job), onStart: (id) => (job.requestId = id) });
  } catch (error) {
    if (!error.isUnanswered) job.requestId = earlier;
    throw error;
  }
}

export const sendWhole = (job, signal, onProgress) => commit(job, "PUT", urlOf(job.path), { body: job.file, signal, onProgress });

/** Return {id, path} of a new multipart upload. */
export const begin = async (job, signal) =>
  JSON.parse(await send("POST", urlOf(job.path, `begin&size=${job.file.size}`), { headers: headersOf(job), signal }));

/** Return the ETag of the stored part. */
export const sendPart = (upload, number, body, signal, onProgress) =>
  send("POST", stepUrl(upload, `part=${number}`), { body, signal, onProgress });

export function complete(upload, job, signal) {
  const parts = upload.parts.map((part, at) => `<Part><PartNumber>${at + 1}</PartNumber><ETag>${part.etag}</ETag></Part>`);
  const body = new Blob([`<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`]);
  return commit(job, "POST", stepUrl(upload, "complete"), { body, signal });
}

export const cancel = (upload) => send("POST", stepUrl(upload, "cancel"));

async function send(method, url, { headers, body, signal, onProgress, onStart } = {}) {
  // The browser would report a file that has changed since it was chosen as a lost connection.
  if (body && !(await isReadable(body))) throw sourceChanged();
  signal?.throwIfAborted();
  const request = new XMLHttpRequest();
  const requestId = newRequestId();
  onStart?.(requestId);
  request.open(method, url);
  for (const [name, value] of Object.entries({ ...pageHeaders(requestId), ...headers })) request.setRequestHeader(name, value);
  const abort = () => request.abort();
  let silence = setTimeout(abort, SILENCE_MS);
  let hasAdvanced = false;
  const watch = setInterval(() => {
    if (!hasAdvanced) checkHolder();
    hasAdvanced = false;
  }, CHECK_HOLDER_MS);
  request.upload.onprogress = (event) => {
    hasAdvanced = true;
    clearTimeout(silence);
    silence = setTimeout(abort, SILENCE_MS);
    onProgress?.(event.loaded);
  };
  signal?.addEventListener("abort", abort);
  addEventListener("offline", abort);
  events.addEventListener("moved", abort);
  await new Promise((resolve) => {
    request.onloadend = resolve;
    request.send(body);
  });
  clearTimeout(silence);
  signal?.removeEventListener("abort", abort);
  removeEventListener("offline", abort);
  events.removeEventListener("moved", abort);
  clearInterval(watch);
  noteHolder(request.getResponseHeader("X-Dfs-Holder"));
  if (request.status >= 200 && request.status < 300) return request.responseText;
  const header = (name) => request.getResponseHeader(name);
  const error = new RequestError(request.status, { requestId, text: request.responseText, header, reasons: REASONS });
  error.isTemporary ||= header("Retry-After") !== null;
  throw error;
}
