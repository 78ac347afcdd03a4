// Load the pictures of tiles, a few at a time. A browser has six connections to the drive, and if tiles took them all,
// a preview or another folder would wait for the whole screen.

import { make } from "./elements.js";
import { tileUrl } from "./server.js";

const AT_ONCE = 5;
const SETTLE_MS = 80;
const loading = new Map(); // the picture of each tile whose request is under way
let waiting = [];
let pause;

/** Load the pictures of these tiles, in this order, and cancel all others. A tile becomes "loaded" or "failed". */
export function loadThumbnails(tiles) {
  for (const [tile, picture] of loading) {
    if (tiles.includes(tile)) continue;
    picture.onload = picture.onerror = null;
    picture.removeAttribute("src");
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

/** Let the failed ones among `tiles` be requested again, since the drive may only have been out of reach. */
export function retryThumbnails(tiles) {
  for (const tile of tiles) tile.isRequested = loading.has(tile) || tile.dataset.picture === "loaded";
}

function resume() {
  pause = undefined;
  startRequests();
}

function startRequests() {
  while (!pause && waiting.length && loading.size < AT_ONCE) request(waiting.shift());
}

function request(tile) {
  const picture = make("img", { src: tileUrl(tile.entry), alt: "", draggable: "false" });
  tile.isRequested = true;
  // The browser still has the picture of a tile that has only moved, which must not flicker.
  if (picture.complete && picture.naturalWidth) return showResult(tile, picture);
  loading.set(tile, picture);
  picture.onload = picture.onerror = () => {
    loading.delete(tile);
    showResult(tile, picture);
    startRequests();
  };
}

function showResult(tile, picture) {
  if (picture.naturalWidth) tile.querySelector(".name").prepend(picture);
  tile.dataset.picture = picture.naturalWidth ? "loaded" : "failed";
}
