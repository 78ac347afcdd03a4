// Repeat requests after temporary errors, for as long as the page is open.

import * as server from "./server.js";

const FIRST_PAUSE_MS = 1000;
const LONGEST_PAUSE_MS = 30000;
const PROBE_MS = 3000;
const pauses = new Set();

/** End all pauses, because the connection or the login may be back. */
export function retryNow() {
  for (const end of pauses) end();
}

/** Return the result of `request`. `onObstacle` gets each temporary error, and no argument before the next attempt. */
export async function persistently(request, signal, onObstacle) {
  for (let ms = FIRST_PAUSE_MS; ; ms = Math.min(2 * ms, LONGEST_PAUSE_MS)) {
    signal?.throwIfAborted();
    try {
      return await request();
    } catch (error) {
      signal?.throwIfAborted();
      if (!error.isTemporary) throw error;
      onObstacle?.(error);
      await pause(error, ms, signal);
      await untilReachable(signal);
      onObstacle?.();
    }
  }
}

/** Ask with a small request, because a proxy may take a whole file before it finds that the drive is away. */
async function untilReachable(signal) {
  while (!signal?.aborted) {
    const error = await server.session().then(() => undefined, (failure) => failure);
    if (!error?.isTemporary) return;
    await pause(error, PROBE_MS, signal);
  }
}

function pause(error, ms, signal) {
  return new Promise((resolve) => {
    const end = () => {
      pauses.delete(end);
      signal?.removeEventListener("abort", end);
      resolve();
    };
    pauses.add(end);
    signal?.addEventListener("abort", end);
    if (signal?.aborted) end();
    if (error.status !== 401) setTimeout(end, ms); // only the user can bring a login back
  });
}

addEventListener("online", retryNow);
document.addEventListener("visibilitychange", () => document.hidden || retryNow());
