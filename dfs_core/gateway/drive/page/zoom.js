// Zoom the picture of a preview with a mouse: the wheel zooms, a click zooms in or back, and dragging moves it.
// The stage scrolls the enlarged picture. A double tap is like a click, and two fingers use the browser's own zoom.

const CLICK_FACTOR = 2.5;
const LARGEST_FACTOR = 8; // times the zoom of a click
const WHEEL_PIXELS_TO_DOUBLE = 300;
const WHEEL_LINE_PIXELS = 30;
const DRAG_PIXELS = 4;
const DOUBLE_TAP_MS = 350;
const DOUBLE_TAP_PIXELS = 30;

export const isZoomed = (stage) => stage.classList.contains("zoomed");
export const resetZoom = (stage) => stage.classList.remove("zoomed");

/** `onZoom` is called whenever the user enlarges a picture. */
export function watchZoom(stage, onZoom) {
  let fitted; // the size of the picture while it is not zoomed
  let press;
  let lastTap;
  // A long screenshot must fill the width to be readable, and a panorama the height.
  const clickWidth = () =>
    fitted.width * Math.max(CLICK_FACTOR, stage.clientWidth / fitted.width, stage.clientHeight / fitted.height);

  /** Give the picture the width `widthFor(current)`, and keep the point under the pointer where it is. */
  function zoom({ clientX: x, clientY: y }, widthFor) {
    const picture = stage.querySelector("img");
    const before = picture.getBoundingClientRect();
    if (!isZoomed(stage)) fitted = before;
    const width = Math.min(widthFor(before.width), LARGEST_FACTOR * clickWidth());
    if (!(width > fitted.width)) return resetZoom(stage);
    stage.style.setProperty("--zoomed-width", `${width}px`);
    stage.classList.add("zoomed");
    const after = picture.getBoundingClientRect();
    const factor = after.width / before.width;
    stage.scrollBy(after.left + (x - before.left) * factor - x, after.top + (y - before.top) * factor - y);
    onZoom();
  }

  stage.addEventListener("wheel", (event) => {
    if (!stage.querySelector("img")) return;
    event.preventDefault();
    const pixels = event.deltaY * (event.deltaMode ? WHEEL_LINE_PIXELS : 1);
    if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) stage.scrollBy(event.deltaX, 0);
    else zoom(event, (width) => width * 2 ** (-pixels / WHEEL_PIXELS_TO_DOUBLE));
  }, { passive: false });
  stage.onpointerdown = ({ pointerType, button, target, clientX: x, clientY: y }) => {
    const isMouseOnPicture = pointerType === "mouse" && button === 0 && target.matches("img");
    press = isMouseOnPicture ? { x, y, left: stage.scrollLeft, top: stage.scrollTop, isDrag: false } : undefined;
  };
  stage.onpointermove = ({ buttons, clientX: x, clientY: y }) => {
    if (!press || !buttons) return;
    press.isDrag ||= Math.hypot(x - press.x, y - press.y) > DRAG_PIXELS;
    if (press.isDrag) stage.scrollTo(press.left + press.x - x, press.top + press.y - y);
  };
  stage.ondragstart = (event) => void (isZoomed(stage) && event.preventDefault());
  const toggle = (event) => stage.querySelector("img") && zoom(event, () => (isZoomed(stage) ? 0 : clickWidth()));
  // A finger that scrolls or pinches ends with pointercancel instead.
  stage.onpointerup = (event) => {
    if (event.pointerType !== "touch" || !event.isPrimary || !event.target.matches("img")) return;
    const isSecond = lastTap && event.timeStamp - lastTap.timeStamp < DOUBLE_TAP_MS &&
      Math.hypot(event.clientX - lastTap.clientX, event.clientY - lastTap.clientY) < DOUBLE_TAP_PIXELS;
    lastTap = isSecond ? undefined : event;
    if (isSecond) toggle(event);
  };
  stage.onclick = (event) => {
    const isClick = press && !press.isDrag && event.detail < 2; // a double click would zoom in and back
    press = undefined;
    if (isClick) toggle(event);
  };
}
