// Build elements. Strings become text nodes: nothing in this page parses markup, so no name can inject any.

const SHEET = "M7 3h7l5 5v11a2 2 0 0 1-2 2H7a2 2 0 0 1-2-2V5a2 2 0 0 1 2-2zM14 3v5h5";
const FOLDER = "M3 7a2 2 0 0 1 2-2h4l2 2.5h8a2 2 0 0 1 2 2V17a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z";
const FRAME = "M5 5h14a2 2 0 0 1 2 2v10a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2V7a2 2 0 0 1 2-2z";
const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const ICONS = {
  folder: FOLDER,
  file: SHEET,
  text: `${SHEET}M9 13h6M9 17h4`,
  pdf: `${SHEET}M9 13h6v4H9z`,
  picture: `${FRAME}M3 16l5-5 5 5 3-2.5 5 3.5${circle(16, 9.5, 0.6)}`,
  video: `${FRAME}M10 9v6l5-3z`,
  audio: `M9 17V6l10-2v11${circle(6.5, 17, 2.5)}${circle(16.5, 15, 2.5)}`,
  "new-folder": `${FOLDER}M12 10.5v5M9.5 13h5`,
  move: `${FOLDER}M8.5 13h7M13 10.5l2.5 2.5-2.5 2.5`,
  upload: "M12 15V4M7.5 8.5 12 4l4.5 4.5M5 15v4h14v-4",
  download: "M12 4v11M7.5 10.5 12 15l4.5-4.5M5 15v4h14v-4",
  rename: "M4 20l1-4.5L16 4.5 19.5 8 8.5 19zM13.5 7l3.5 3.5",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5M14 11v5",
  versions: `${circle(12, 12, 8.5)}M12 7.5V12l3 2`,
  restore: "M8 5 4 9l4 4M4 9h10a5 5 0 0 1 0 10h-4",
  select: `${circle(12, 12, 8.5)}M8.5 12l2.5 2.5 4.5-5`,
  warning: `${circle(12, 12, 8.5)}M12 7.5v5M12 16v.1`,
  link: "M10 14a4 4 0 0 0 5.7 0l3.5-3.5a4 4 0 0 0-5.7-5.7L12 6.3M14 10a4 4 0 0 0-5.7 0l-3.5 3.5a4 4 0 0 0 5.7 5.7L12 17.7",
  copy: "M9 9h11v11H9zM5.5 15H4V4h11v1.5",
  search: `${circle(10.5, 10.5, 6)}M15 15l5 5`,
  person: `${circle(12, 8, 3.5)}M5 20a7 6 0 0 1 14 0`,
  keyboard: `${FRAME}M7 10h.1M12 10h.1M17 10h.1M8 15h8`,
  leave: "M10 4H5v16h5M10 12h10M16 8l4 4-4 4",
  more: [5, 12, 19].map((x) => circle(x, 12, 0.8)).join(""),
  list: "M4.5 6.5h.1M9 6.5h11M4.5 12h.1M9 12h11M4.5 17.5h.1M9 17.5h11",
  tiles: "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z",
  close: "M6 6l12 12M18 6 6 18",
  left: "M15 5l-7 7 7 7",
  right: "M9 5l7 7-7 7",
  down: "M6 9l6 6 6-6",
};

export const byId = (id) => document.getElementById(id);

/** Return an element. Properties named on… are handlers, and the others attributes. Empty children are left out. */
export function make(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (name.startsWith("on")) element[name] = value;
    else if (value !== false && value !== undefined) element.setAttribute(name, value);
  }
  element.append(...children.filter(Boolean));
  return element;
}

export function icon(name) {
  const [svg, path] = ["svg", "path"].map((tag) => document.createElementNS("http://www.w3.org/2000/svg", tag));
  svg.setAttribute("viewBox", "0 0 24 24");
  svg.setAttribute("aria-hidden", "true");
  svg.setAttribute("class", `icon is-${name}`);
  path.setAttribute("d", ICONS[name]);
  svg.append(path);
  return svg;
}

/** Return the button of a command, which is {label, icon, run, style}. */
export function button(command) {
  const properties = { type: "button", class: command.style, onclick: (event) => command.run(event.currentTarget) };
  return make("button", properties, command.icon && icon(command.icon), make("span", {}, command.label));
}

/** Return the button of a command that shows only its icon. */
export function iconButton(command) {
  const properties = { type: "button", class: "plain", title: command.label, "aria-label": command.label };
  return make("button", { ...properties, onclick: (event) => command.run(event.currentTarget) }, icon(command.icon));
}

/** Set a text only if it differs, because screen readers announce each change of a status. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}
