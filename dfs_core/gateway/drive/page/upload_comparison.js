// Tell whether a chosen file is already in the drive. Only the contents decide, because a browser's date of a file
// may be missing, absurd or different each time. Both sides compute checksums, so that neither sends the file.

import * as server from "./server.js";
import { bytesOf, checksumOf, hasChecksums } from "./upload_requests.js";

const PIECE_BYTES = 16 * 2 ** 20;
const UNREADABLE = [403, 404, 500];

/** Return whether the listed `entry`, if any, has the content of `file`. `attempt` runs each request. */
export async function hasContent(entry, file, attempt) {
  if (entry?.size !== file.size) return false;
  for (let start = 0; start < file.size; start += PIECE_BYTES) {
    const piece = file.slice(start, start + PIECE_BYTES);
    if (!(await attempt(() => hasPiece(entry, start, piece).catch(explain)))) return false;
  }
  return true;
}

async function hasPiece(entry, start, piece) {
  if (hasChecksums()) {
    const [ours, theirs] = await Promise.all([checksumOf(piece), server.checksumOfRange(entry, start, piece.size)]);
    return ours === theirs;
  }
  // Plain HTTP works only on the drive's own machine, where a download costs little.
  const [ours, theirs] = await Promise.all([bytesOf(piece), server.readRange(entry, start, piece.size)]);
  return new Uint8Array(ours).every((byte, at) => byte === theirs[at]);
}

/** A stored file may stay unreadable, and waiting for it would hold up all other uploads. */
function explain(error) {
  if (!UNREADABLE.includes(error.status)) throw error;
  throw new Error("A file with this name and size is here, but the drive cannot read it. Retry later, or delete that file first.");
}
