"""Run nginx or Caddy in front of a drive, as the guide prints them. Only addresses and certificates are filled in."""

import asyncio
import getpass
import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp

from tests.support.certificates import self_signed
from tests.support.cli import draw_base_port
from tests.support.manual import blocks
from tests.support.programs import found
from tests.support.waiting import eventually

_CADDY_OPTIONS = "admin off\nlocal_certs\nskip_install_trust\nauto_https disable_redirects\ndefault_bind 127.0.0.1"


def printed(program: str, drive_url: str) -> str:
    site = blocks("drive.md", f"run with {program}").replace("https://127.0.0.1:7443", drive_url)
    if drive_url.startswith("http://"):  # the guide says to leave this block out for such a drive
        site = re.sub(r"transport http \{.*?\}", "", site, flags=re.DOTALL)
    return site


def _nginx(site: str, address: str, folder: Path) -> list[str | Path]:
    site = re.sub(r"/etc/\S+\.pem", str(self_signed(folder)), site).replace("listen 443", f"listen {address}")
    paths = " ".join(f"{name}_temp_path {name};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (folder / "nginx.conf").write_text(
        f"user {getpass.getuser()}; daemon off; pid pid; events {{}} http {{ access_log off; {paths} {site} }}"
    )
    return ["-p", folder, "-e", "stderr", "-c", "nginx.conf"]


def _caddy(site: str, address: str, folder: Path) -> list[str | Path]:
    (folder / "Caddyfile").write_text(f"{{\n{_CADDY_OPTIONS}\n}}\n{site.replace('files.example.org', address)}")
    return ["run", "--config", folder / "Caddyfile"]


@asynccontextmanager
async def proxy(program: str, site: str, folder: Path) -> AsyncIterator[str]:
    """Run `program` with the configuration `site`, and yield its URL."""
    address = f"127.0.0.1:{draw_base_port()}"
    arguments = {"nginx": _nginx, "caddy": _caddy}[program](site, address, folder)
    home = {"XDG_CONFIG_HOME": str(folder), "XDG_DATA_HOME": str(folder)}
    process = await asyncio.create_subprocess_exec(found(program), *arguments, env=os.environ | home)

    async def answers() -> bool:
        assert process.returncode is None
        try:
            async with aiohttp.ClientSession() as http, http.get(f"https://{address}", ssl=False):
                return True
        except aiohttp.ClientConnectionError:
            return False

    try:
        await eventually(answers)
        yield f"https://{address}"
    finally:
        process.terminate()
        await process.wait()
