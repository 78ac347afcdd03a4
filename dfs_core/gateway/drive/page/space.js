// The line with the used and the free space.

import { byId } from "./elements.js";
import * as server from "./server.js";
import { sizeText } from "./wording.js";

const QUOTAS_SHOWN = 3; // the drive sends the fullest first

let loads = 0;

export function clearSpace() {
  loads++;
  byId("space").textContent = "";
}

/** Load the figures again. The drive adds up all files for them, so call this after a change and not for each folder. */
export async function showSpace() {
  const load = ++loads;
  const space = await server.space().catch(() => undefined); // the listing reports a lost connection
  if (!space || load !== loads) return;
  const quotas = (space.quotas ?? []).slice(0, QUOTAS_SHOWN).map((each) => `${each.path}: ${sizeText(each.used)} of ${sizeText(each.quota)}`);
  byId("space").textContent = [`${sizeText(space.used)} used in your folders`, `${sizeText(space.free)} free`, ...quotas].join(" · ");
}
