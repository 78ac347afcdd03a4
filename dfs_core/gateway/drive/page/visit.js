// The link with which this page was opened, if any. Its address is /.link/ID/#SECRET, followed by the path on screen.
// The secret stays in the address, so that a bookmark works, and so does opening the page in another browser.

const isLink = location.pathname.startsWith("/.link/");

/** Undefined for a member. `base` precedes each URL. `top` becomes the shared folder, and stays "" for a file. `expiry` becomes a sentence. */
export const visit = isLink ? { base: location.pathname.slice(0, -1), secret: /^#?(\w*)/.exec(location.hash)[1], top: "" } : undefined;
