"""Benchmark uploads between three sites with real processes and a shaped network, compared with rsync and Syncthing.

    sudo python -m bench.homes_lab [ROUNDS]

Each site ("home") is a network namespace whose uplink has 20 Mbit/s and delays packets by 10 ms in each direction.
Needs Linux, iproute2, vde-switch, vde-wirefilter, rsync and Syncthing 2.

rsync copies to one other site. Syncthing shares a folder among all three, and counts as done when one other site has
all files. That is also the point at which dfs confirms an upload.
"""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from xml.etree import ElementTree

from bench.namespaces import Namespaces, run, until

BYTES_S, ONE_WAY_MS = 2_500_000, 10  # a packet passes two uplinks
WORKLOADS = {"500 files of 10 KB": (500, 10_000), "5,000 files of 1 KB": (5000, 1000), "20 MB": (1, 20_000_000)}
HOMES = (1, 2, 3)


class Lab(Namespaces):
    """Three sites (1 to 3) and a router (0), each a network namespace. All of them share the directory `folder`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, HOMES)
        self.on(0, "sysctl", "-qw", "net.ipv4.ip_forward=1")
        for home in HOMES:
            self._add_site(home)

    def _add_site(self, home: int) -> None:
        """Create a site's shaped uplink: a bridge, a tap, wirefilter and another tap."""
        space, socket = f"{self._name}-{home}", str(self.folder / f"wire{home}")
        for command in (
            f"tuntap add a{home} mode tap",
            f"tuntap add b{home} mode tap",
            f"link add br{home} type bridge",
            f"link set h{home} master br{home} up",
            f"link set a{home} master br{home} up",
            f"link set br{home} up",
            f"link set b{home} up",
            f"addr add 10.77.{home}.1/24 dev b{home}",
        ):
            run("ip", "-n", self._name, *command.split())
        self.start(0, "vde_switch", "--hub", "--tap", f"a{home}", "--sock", socket)
        until(lambda: Path(socket, "ctl").exists())
        limits = ("-d", str(ONE_WAY_MS), "-b", str(BYTES_S))
        self.start(0, "wirefilter", "-v", f"{socket}:tap://b{home}", *limits)
        for command in ("link set lo up", f"addr add 10.77.{home}.2/24 dev eth0", "link set eth0 up"):
            run("ip", "-n", space, *command.split())
        run("ip", "-n", space, "route", "add", "default", "via", f"10.77.{home}.1")


def require_programs(*others: str) -> None:
    """Exit unless the programs that a `Lab` needs, and `others`, are installed."""
    if missing := [name for name in ("ip", "vde_switch", "wirefilter", *others) if not shutil.which(name)]:
        sys.exit(f"this benchmark needs {', '.join(missing)}")


def rsync(lab: Lab) -> Callable[[Path], None]:
    """Start an rsync daemon at site 2. Return a function that copies a directory to it from site 1."""
    target = lab.folder / "rsync"
    target.mkdir()
    config = lab.folder / "rsyncd.conf"
    config.write_text(f"[in]\npath = {target}\nread only = false\nuse chroot = false\nuid = 0\ngid = 0\n")
    lab.start(2, "rsync", "--daemon", "--no-detach", "--config", config)

    def send(source: Path) -> None:
        lab.on(1, "rsync", "-a", source, "rsync://10.77.2.2/in/")

    return send


def syncthing(lab: Lab) -> Callable[[Path], None]:
    """Start Syncthing at all sites with one shared folder.

    Return a function that copies a directory into the folder at site 1 and waits until another site has its files.
    """
    homes = {home: lab.folder / f"syncthing{home}" for home in HOMES}
    rest = (sys.executable, "-c", REST_CLIENT)
    ids = {}
    for home, place in homes.items():
        lab.on(home, "syncthing", "generate", f"--home={place}", "--no-port-probing")
        ids[home] = lab.on(home, "syncthing", "device-id", f"--home={place}").strip()
    options = {"listenAddress": "tcp://0.0.0.0:22000", "reconnectionIntervalS": "1", "urAccepted": "-1"}
    off = ("globalAnnounceEnabled", "localAnnounceEnabled", "relaysEnabled", "natEnabled", "crashReportingEnabled")
    for home, place in homes.items():
        (place / "shared/.stfolder").mkdir(parents=True)
        tree = ElementTree.parse(place / "config.xml")
        root = tree.getroot()
        for old in [*root.findall("device"), *root.findall("folder")]:
            root.remove(old)
        for name, value in {**options, **dict.fromkeys(off, "false")}.items():
            _replace_element(root, f"options/{name}").text = value
        _replace_element(root, "gui/address").text, _replace_element(root, "gui/apikey").text = (
            "127.0.0.1:8384",
            "bench",
        )
        folder = ElementTree.SubElement(root, "folder", id="shared", path=str(place / "shared"), type="sendreceive")
        for other, device in ids.items():
            ElementTree.SubElement(folder, "device", id=device)
            address = ElementTree.SubElement(root, "device", id=device, name=str(other))
            ElementTree.SubElement(address, "address").text = f"tcp://10.77.{other}.2:22000"
        tree.write(place / "config.xml")
        lab.start(home, "syncthing", "serve", f"--home={place}", "--no-browser", "--no-restart", "--no-upgrade")
        while not lab.on(home, *rest, "GET", "system/ping").strip():  # peers stop dialling after three failures
            time.sleep(0.1)
    until(lambda: lab.on(1, *rest, "GET", "system/connections").count('"connected": true') == 2)

    def send(source: Path) -> None:
        shutil.copytree(source, homes[1] / "shared" / source.name)
        lab.on(1, *rest, "POST", "db/scan?folder=shared")
        there = [homes[home] / "shared" / source.name for home in (2, 3)]
        count = len(list(source.iterdir()))
        until(lambda: any(len(list(place.glob("f*"))) == count for place in there))

    return send


REST_CLIENT = """
import sys, urllib.request
url, key = "http://127.0.0.1:8384/rest/" + sys.argv[2], {"X-API-Key": "bench"}
try: print(urllib.request.urlopen(urllib.request.Request(url, method=sys.argv[1], headers=key)).read().decode())
except OSError: pass
"""


def _replace_element(root: ElementTree.Element, path: str) -> ElementTree.Element:
    """Replace all elements at `path` ("parent/name") with one new, empty element, and return it."""
    parent, name = path.split("/")
    place = root.find(parent)
    assert place is not None
    for old in place.findall(name):
        place.remove(old)
    return ElementTree.SubElement(place, name)


def dfs(lab: Lab) -> Callable[[Path], None]:
    """Create a cluster with a full node at each site. Return a function that uploads a directory from site 1."""
    command = (sys.executable, "-m", "dfs_core")
    lab.on(1, *command, "init", "--listen", "10.77.1.2:7420", "--name", "one", "--capacity", "5G")
    for home in HOMES:
        if home > 1:
            line = next(each for each in lab.on(1, *command, "invite").splitlines() if each.startswith("dfs"))
            joining = ("join", line, "--listen", f"10.77.{home}.2:7420", "--capacity", "5G")
            lab.on(home, *command, *joining)
        lab.start(home, *command, "node")
        while not lab.works(home, *command, "status"):
            time.sleep(0.1)
    time.sleep(20)  # the nodes learn their latencies from pings

    def send(source: Path) -> None:
        lab.on(1, *command, "store", "-r", source, "--key", source.name)

    return send


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 3
    require_programs("rsync", "syncthing")
    with tempfile.TemporaryDirectory(prefix="dfs-lab-") as name:
        lab = Lab(Path(name))
        try:
            programs = {"rsync": rsync(lab), "Syncthing": syncthing(lab), "dfs": dfs(lab)}
            print(f"{'seconds':<22}{'link':>8}" + "".join(f"{program:>12}" for program in programs), flush=True)
            for what, (count, size) in WORKLOADS.items():
                took: dict[str, list[float]] = {program: [] for program in programs}
                for number in range(rounds):
                    for program, send in programs.items():
                        source = lab.folder / f"{program}-{size}-{number}"
                        source.mkdir()
                        for file in range(count):
                            (source / f"f{file:04}").write_bytes(os.urandom(size))
                        began = time.monotonic()
                        send(source)
                        took[program].append(time.monotonic() - began)
                        time.sleep(2 * count * size / BYTES_S + 2)  # let the remaining copies arrive
                line_s = count * size / BYTES_S
                print(
                    f"{what:<22}{line_s:>8.1f}" + "".join(f"{median(each):>12.1f}" for each in took.values()),
                    flush=True,
                )
        finally:
            lab.close()


if __name__ == "__main__":
    main()
