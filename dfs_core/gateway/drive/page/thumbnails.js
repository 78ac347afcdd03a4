// Load the pictures of tiles, a few at a time. A browser has six connections to the drive, and if tiles took them all,
// a preview or another folder would wait for the whole screen.

import { make } from "./elements.js";
import { kindOf } from "./kinds.js";
import { Retries } from "./media_retries.js";
import { refusalOf, tileUrl } from "./server.js";
import { frameOf } from "./video_frames.js";

const AT_ONCE = 5;
const VIDEOS_AT_ONCE = 2;
const SETTLE_MS = 80;
const loading = new Map(); // the AbortController of each tile whose request is under way
let waiting = [];
let pause;

const isVideo = (tile) => kindOf(tile.entry.path) === "video";

/** Load the pictures of these tiles, in this order, and cancel all others. A tile becomes "loaded" or "failed". */
export function loadThumbnails(tiles) {
  for (const [tile, abort] of loading) {
    if (tiles.includes(tile)) continue;
    abort.abort();
    loading.delete(tile);
  }
  const areOutrun = waiting.some((tile) => !tile.isConnected);
  waiting = tiles.filter((tile) => tile.entry.hasThumbnail && !tile.isRequested);
  // While tiles leave before their turn, the drive would decode pictures that nobody sees.
  if (areOutrun) {
    clearTimeout(pause);
    pause = setTimeout(resume, SETTLE_MS);
  }
  startRequests();
}

/** Request those of `tiles` at once that wait for another attempt, since the drive may only have been out of reach. */
export function retryThumbnails(tiles) {
  for (const tile of tiles) {
    if (tile.retryTimer === undefined) continue;
    clearTimeout(tile.retryTimer);
    Object.assign(tile, { retryTimer: undefined, isRequested: false });
    if (tile.isConnected) waiting.push(tile);
  }
}

function resume() {
  pause = undefined;
  startRequests();
}

function startRequests() {
  while (!pause && loading.size < AT_ONCE) {
    const mayBeVideo = [...loading.keys()].filter(isVideo).length < VIDEOS_AT_ONCE;
    const at = waiting.findIndex((tile) => mayBeVideo || !isVideo(tile));
    if (at < 0) return;
    request(waiting.splice(at, 1)[0]);
  }
}

async function request(tile) {
  tile.isRequested = true;
  const image = !isVideo(tile) && make("img", { src: tileUrl(tile.entry), alt: "", draggable: "false" });
  // The browser still has the picture of a tile that has only moved, which must not flicker.
  if (image && image.complete && image.naturalWidth) return showPicture(tile, image);
  const abort = new AbortController();
  loading.set(tile, abort);
  let refusal;
  const picture = await (image ? loaded(image, abort.signal) : frameOf(tile.entry, abort.signal)).catch((error) => void (refusal = error));
  if (abort.signal.aborted) return;
  loading.delete(tile);
  if (picture) showPicture(tile, picture);
  else showFailure(tile, refusal);
  startRequests();
}

/** Return `image` once it is loaded, or undefined if it fails for no known reason. Throws the drive's refusal. */
async function loaded(image, signal) {
  const isLoaded = await new Promise((resolve, reject) => {
    image.onload = () => resolve(true);
    image.onerror = () => resolve(false);
    signal.onabort = () => {
      image.removeAttribute("src");
      reject(signal.reason);
    };
  });
  if (isLoaded) return image;
  const refusal = await refusalOf(image.src);
  if (refusal) throw refusal;
}

function showPicture(tile, picture) {
  tile.querySelector(".name").prepend(picture);
  tile.dataset.picture = "loaded";
}

function showFailure(tile, refusal) {
  const pauseMs = (tile.retries ??= new Retries()).pauseAfter(refusal);
  if (pauseMs !== 0) tile.dataset.picture = "failed";
  if (pauseMs === undefined) return;
  tile.retryTimer = setTimeout(() => {
    retryThumbnails([tile]);
    startRequests();
  }, pauseMs);
}
