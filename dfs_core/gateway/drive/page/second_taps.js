// Keep the second half of a double tap from acting on something else. A tap may close a dialog or remove a row, and the
// next tap at the same place would hit whatever has appeared there.

const NEAR_PIXELS = 30;
const DOUBLE_TAP_MS = 400;
const CONTROL = "button, label, [role=row], a, .stage";

let last; // {x, y, control} of a tap that may be the first half of a double tap
let timer;

const isNear = ({ clientX, clientY }) => last && Math.hypot(clientX - last.x, clientY - last.y) < NEAR_PIXELS;

function forget() {
  clearTimeout(timer);
  last = undefined;
}

function filterClick(event) {
  if (!event.detail || !event.isTrusted) return; // a key, or the page itself
  const control = event.target.closest(CONTROL) ?? event.target;
  if (isNear(event) && control !== last.control) {
    event.preventDefault();
    event.stopPropagation();
    return;
  }
  forget();
  last = { x: event.clientX, y: event.clientY, control };
  timer = setTimeout(forget, DOUBLE_TAP_MS);
}

export function watchSecondTaps() {
  addEventListener("click", filterClick, { capture: true });
  // Nobody moves away, scrolls or types in the middle of a double tap.
  addEventListener("pointermove", (event) => isNear(event) || forget(), { capture: true });
  for (const kind of ["wheel", "pointercancel", "keydown"]) addEventListener(kind, forget, { capture: true, passive: true });
}
