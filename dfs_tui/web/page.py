"""The two HTML pages of the web dashboard: the terminal and the password form. They load nothing from other servers.

The page that textual-serve provides loads a font from another site, and opens downloads at the server's root, where our
cookie is not sent. Our page uses only local fonts and downloads below its own path.
"""

from __future__ import annotations

from html import escape

HEADERS = {
    "Cache-Control": "no-store",
    "Referrer-Policy": "no-referrer",  # the random path and the token are secret
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}

_STYLE = """
@font-face { font-family: "Roboto Mono"; src: url("static/fonts/RobotoMono-VariableFont_wght.ttf"); }
html, body { margin: 0; height: 100%; background: #11151c; color: #cdd3de; font-family: "Roboto Mono", monospace; }
.textual-terminal { width: 100vw; height: 100vh; }
.said { position: fixed; inset: 0; display: flex; align-items: center; justify-content: center; text-align: center; }
body.-first-byte .opening, .over { display: none; }
body.-closed .over { display: flex; background: #11151cdd; z-index: 9; }
dialog, textarea { background: inherit; color: inherit; font: inherit; } textarea { width: 70vw; height: 14em; }
form { width: 24rem; margin: 20vh auto; } input, button { font: inherit; padding: .4rem; width: 100%; margin: .3rem 0; }
"""

_SCRIPT = """
const place = new URL("./", location.href);
const terminal = document.getElementById("terminal");
const own = Math.random().toString(36).slice(2);  // names this window for uploads
terminal.dataset.sessionWebsocketUrl = new URL(`ws/${own}`, place).href.replace(/^http/, "ws");
addEventListener("load", () => setTimeout(() => document.querySelector(".xterm-helper-textarea")?.focus(), 50));
addEventListener("dragover", (event) => event.preventDefault());
addEventListener("drop", async (event) => {
  event.preventDefault();
  for (const file of event.dataTransfer.files) {
    const to = new URL(`upload/${own}/${encodeURIComponent(file.name)}`, place);
    const sent = await fetch(to, { method: "POST", body: file }).catch((error) => ({ ok: false, text: () => error }));
    if (!sent.ok) alert(`${file.name} was not uploaded: ${await sent.text()}`);
  }
});
const open = window.open.bind(window);
const plain = document.getElementById("plain");
const plainText = plain.querySelector("textarea");
plain.addEventListener("close", () => (plainText.value = ""));  // it may be a secret
window.open = (url, target) => {
  if (url.startsWith("text:")) {
    plainText.value = decodeURIComponent(url.slice("text:".length));
    plain.showModal();
    plainText.select();
    return null;
  }
  const wanted = new URL(url, location.href);
  if (wanted.origin === location.origin && wanted.pathname.startsWith("/download/")) {
    const link = document.createElement("a");
    link.href = new URL(wanted.pathname.slice(1), place).href;
    link.download = "";
    document.body.append(link);
    link.click();
    link.remove();
    return null;
  }
  return wanted.protocol.startsWith("http") ? open(wanted.href, target, "noopener") : null;
};
"""


def policy(nonce: str) -> str:
    """Return the Content-Security-Policy header for a page whose inline script has this nonce."""
    return "; ".join(
        [
            "default-src 'none'",
            f"script-src 'self' 'nonce-{nonce}'",
            "style-src 'self' 'unsafe-inline'",  # the terminal widget writes its own style sheets
            "img-src 'self' data:",
            "font-src 'self'",
            "connect-src 'self'",
            "form-action 'self'",
            "base-uri 'none'",
            "frame-ancestors 'none'",
        ]
    )


def terminal_page(title: str, nonce: str) -> str:
    """Return the HTML page that shows the dashboard in a terminal emulator."""
    return f"""<!DOCTYPE html>
<html lang="en"><head><meta charset="utf-8"><title>{escape(title)}</title>
<link rel="stylesheet" href="static/css/xterm.css"><style>{_STYLE}</style></head>
<body>
<div class="said opening">Opening the dashboard ...</div>
<div class="said over"><div>The dashboard has ended.<br>Reload this page to open it again.</div></div>
<div id="terminal" class="textual-terminal" data-font-size="15"></div>
<dialog id="plain"><p>Select and copy the text, then press esc to go back.</p>
<textarea readonly aria-label="Text to select"></textarea></dialog>
<script nonce="{nonce}">{_SCRIPT}</script>
<script src="static/js/textual.js"></script>
</body></html>
"""


def password_page(token: str, error: str) -> str:
    """Return the HTML page with the password form. `error` is the message about the previous attempt, if any."""
    return f"""<!DOCTYPE html>
<html lang="en"><head><meta charset="utf-8"><title>dfs</title><style>{_STYLE}</style></head>
<body><form method="post" action="/enter">
<input type="hidden" name="token" value="{escape(token, quote=True)}">
<label>Password of this dashboard <input type="password" name="password" autofocus></label>
<button>Open</button><p>{escape(error)}</p></form></body></html>
"""
