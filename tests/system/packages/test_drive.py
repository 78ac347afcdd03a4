"""The drive, its static files and its thumbnails work from the wheel and from the .deb, outside the checkout."""

import base64
import io
import json
import os
import ssl
import subprocess
import sys
import sysconfig
import urllib.error
import urllib.request
import zipfile
from pathlib import Path

import pytest
from PIL import Image, ImageCms

from dfs_core import __version__, reader
from tests.support.cli import draw_base_port
from tests.support.pictures import encoded, iphone_photo
from tests.support.waiting import eventually_sync
from tools.packages.project import ROOT, native_architecture

PAGE = ROOT / "dfs_core/gateway/drive/page"


def from_deb(place: Path) -> list[str | Path]:
    package = ROOT / f"dist/dfs_{__version__}_{native_architecture().debian}.deb"
    subprocess.run(["dpkg-deb", "--extract", package, place], check=True)
    return [place / "usr/bin/dfs-core"]


def from_archive_with_heic(place: Path) -> list[str | Path]:
    archive = ROOT / f"build/packages/heic/dfs-{__version__}-linux-{native_architecture().debian}.tar.gz"
    place.mkdir()
    subprocess.run(["tar", "--extract", "--strip-components=1", "--file", archive, "--directory", place], check=True)
    for library, title in (("libheif", "LESSER"), ("libde265", "LESSER"), ("x265", "Version 2")):
        assert title in (place / "share/doc/dfs/licenses" / library / "COPYING").read_text()
    return [place / "bin/dfs-core"]


def from_wheel(place: Path) -> list[str | Path]:
    """Install the wheel in a new environment. That borrows the dependencies, but not the link to the checkout."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", place], check=True)
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", place], cwd=ROOT, check=True)
    (packages,) = place.glob("lib/*/site-packages")
    with zipfile.ZipFile(next(place.glob("*.whl"))) as wheel:
        wheel.extractall(packages)
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    return [place / "bin/python", "-m", "dfs_core"]


@pytest.mark.parametrize(
    "install", [from_wheel, from_archive_with_heic, pytest.param(from_deb, marks=pytest.mark.needs("dpkg-deb"))]
)
def test_a_node_serves_the_page_and_takes_an_upload(install, tmp_path):
    program, port = install(tmp_path / "installed"), draw_base_port()
    user = {"HOME": str(tmp_path), "PATH": os.defpath, "DFS_MDNS": "off"}
    user |= {"DFS_DRIVE": f"127.0.0.1:{port + 9}", "DFS_DRIVE_NAMES": "127.0.0.1"}

    def run(*words: str) -> bytes:
        return subprocess.run([*program, *words], env=user, cwd=tmp_path, stdout=subprocess.PIPE, check=True).stdout

    def fetch(path: str, **request) -> bytes:
        trust = ssl.create_default_context(cafile=tmp_path / ".local/share/dfs/local/certificates/1/authority.crt")
        sent = urllib.request.Request(f"https://127.0.0.1:{port + 9}{path}", **request)
        with urllib.request.urlopen(sent, context=trust) as response:
            return response.read()

    run("local", "up", "--nodes", "1", "--base-port", str(port))
    try:
        run("mkdir", "family")
        secret = json.loads(run("access", "create", "anna", "--bucket", "family", "--json"))["secret_access_key"]
        eventually_sync(lambda: json.loads(run("peers", "--json"))["drives"])
        for name in reader.FILE_NAMES:  # like the page, these are shipped as they are
            (copy,) = eventually_sync(lambda name=name: [*tmp_path.glob(f".local/share/dfs/local/**/{name}")])
            assert copy.read_bytes() == (ROOT / "dfs_core/reader" / name).read_bytes()
        assert b"/joined.js" in fetch("/")
        for file in {*PAGE.iterdir()} - {PAGE / "index.html"}:
            assert fetch(f"/.page/{file.name}") == file.read_bytes()
        login = {"Authorization": f"Basic {base64.b64encode(f'anna:{secret}'.encode()).decode()}"}
        fetch("/family/a.txt", method="PUT", data=b"sun", headers=login)
        assert run("cat", "family/a.txt") == b"sun"
        profile = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
        for kind in ("jpeg", "png", "gif", "webp"):
            picture = encoded(Image.new("RGB", (640, 480)), kind, icc_profile=profile)
            fetch(f"/family/a.{kind}", method="PUT", data=picture, headers=login)
            assert Image.open(io.BytesIO(fetch(f"/family/a.{kind}?picture=320", headers=login))).size == (320, 240)
        fetch("/family/a.HEIC", method="PUT", data=iphone_photo((640, 480)), headers=login)
        if install is from_deb:
            with pytest.raises(urllib.error.HTTPError) as refusal:
                fetch("/family/a.HEIC?picture=320", headers=login)
            assert b'the extra "heic"' in refusal.value.read()
        else:
            assert Image.open(io.BytesIO(fetch("/family/a.HEIC?picture=320", headers=login))).size == (240, 320)
    finally:
        run("local", "down")
