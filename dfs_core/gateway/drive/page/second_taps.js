// Keep a second tap from acting on something else. A tap may close a dialog or remove a row, and the next tap at the
// same place would hit whatever has appeared there. Such a tap counts only once the user could have seen the new control.

const NEAR_PIXELS = 30;
const NOTICING_MS = 500;
const CONTROL = "button, label, [role=row], a, .stage";

let last; // {x, y, control} of the last tap; the control is the one that is there now
let unnoticed; // the timer that runs while that control is new

const controlOf = (element) => element?.closest(CONTROL) ?? element;
const isNear = ({ clientX, clientY }) => last && Math.hypot(clientX - last.x, clientY - last.y) < NEAR_PIXELS;

function noteControl() {
  const control = last && controlOf(document.elementFromPoint(last.x, last.y));
  if (!last || control === last.control) return;
  last.control = control;
  clearTimeout(unnoticed);
  unnoticed = setTimeout(() => (unnoticed = undefined), NOTICING_MS);
}

function forget() {
  clearTimeout(unnoticed);
  last = unnoticed = undefined;
}

function filterClick(event) {
  if (!event.detail || !event.isTrusted) return; // a key, or the page itself
  noteControl();
  if (isNear(event) && unnoticed !== undefined) {
    event.preventDefault();
    event.stopPropagation();
    return;
  }
  forget();
  last = { x: event.clientX, y: event.clientY, control: controlOf(document.elementFromPoint(event.clientX, event.clientY)) };
}

export function watchSecondTaps() {
  addEventListener("click", filterClick, { capture: true });
  addEventListener("pointermove", (event) => isNear(event) || forget(), { capture: true });
  for (const kind of ["wheel", "pointercancel"]) addEventListener(kind, forget, { capture: true, passive: true }); // the user scrolls
  new MutationObserver(noteControl).observe(document.body, { subtree: true, childList: true, attributeFilter: ["hidden", "open"] });
}
