// Decide whether and when a tile or a preview that has failed is loaded again.

const FIRST_PAUSE_MS = 2000;
const LONGEST_PAUSE_MS = 128_000;

export class Retries {
  #pauseMs = FIRST_PAUSE_MS / 2;
  #wasUnexplained = false;

  /** Return the pause before the next attempt, or undefined to give up. `refusal` is the result of `refusalOf`. */
  pauseAfter(refusal) {
    if (refusal?.isTemporary) return (this.#pauseMs = Math.min(2 * this.#pauseMs, LONGEST_PAUSE_MS));
    if (refusal || this.#wasUnexplained) return undefined;
    // The drive answers now, so the trouble is either over or the browser's. One more attempt tells which.
    this.#wasUnexplained = true;
    return 0;
  }
}
