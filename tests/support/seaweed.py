"""Run a private SeaweedFS on 127.0.0.1 for a test, as object storage that can be stopped and restarted."""

import json
import os
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from dfs_core.local.state import is_free
from tests.support.cli import BLOCK, draw_base_port

HOST = "127.0.0.1"
KEY, SECRET = "test-key", "test-secret"
START_S = 40.0
SERVICES = ("master", "volume", "filer", "s3")
_PORTS = (port for base in iter(draw_base_port, None) for port in range(base, base + BLOCK))


class Machine(NamedTuple):
    """Where a server runs: its address, and the words that start a command there."""

    host: str = HOST
    prefix: Sequence[str] = ()


def find_weed() -> str | None:
    return os.environ.get("DFS_TEST_WEED") or shutil.which("weed")


class Seaweed:
    """A SeaweedFS server with its S3 API. Its data stays in `folder` while it is stopped."""

    def __init__(
        self, program: str, folder: Path, *, copies: int = 1, volume_mib: int = 64, machines: Sequence[Machine] = ()
    ) -> None:
        """Keep `copies` copies of each object, on separate volume servers. The first runs in the main process."""
        self._program, self._folder, self._copies, self._volume_mib = program, folder, copies, volume_mib
        self._machines = machines or [Machine()] * copies
        self._host = self._machines[0].host
        folder.mkdir()
        ports = [free_port() for _ in range(2 * (len(SERVICES) + copies - 1))]
        pairs = list(zip(ports[::2], ports[1::2], strict=True))
        self._ports = {name: port for name, (port, _) in zip(SERVICES, pairs, strict=False)}
        self._grpc_ports = {name: port for name, (_, port) in zip(SERVICES, pairs, strict=False)}
        self._further_ports = pairs[len(SERVICES) :]
        self.url = f"http://{self._host}:{self._ports['s3']}"
        self.filer_url = f"http://{self._host}:{self._ports['filer']}"
        self.filer_grpc_port = self._grpc_ports["filer"]
        self._access = folder / "s3.json"
        permissions = ["Admin", "Read", "Write", "List", "Tagging"]
        user = {"name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": permissions}
        self._access.write_text(json.dumps({"identities": [user]}))
        self._processes: list[subprocess.Popen[bytes]] = []

    @property
    def pids(self) -> list[int]:
        return [process.pid for process in self._processes]

    def start(self) -> None:
        options = [f"-{name}.port={self._ports[name]}" for name in SERVICES]
        options += [f"-{name}.port.grpc={self._grpc_ports[name]}" for name in SERVICES]
        options += [f"-master.volumeSizeLimitMB={self._volume_mib}"]
        options += [f"-master.defaultReplication=00{self._copies - 1}"]
        options += ["-master.telemetry=false"]  # how 'weed server' spells -telemetry=false
        options += ["-volume.max=40", "-volume.preStopSeconds=0", "-filer", "-s3", f"-s3.config={self._access}"]
        self._run(self._machines[0], "server", "data", *self._without_other_ports(), *options)
        master = f"-master={self._host}:{self._ports['master']}.{self._grpc_ports['master']}"
        for number, (port, grpc_port) in enumerate(self._further_ports, 2):
            ports = (f"-port={port}", f"-port.grpc={grpc_port}")
            self._run(
                self._machines[number - 1], "volume", f"data{number}", master, *ports, "-max=40", "-preStopSeconds=0"
            )
        deadline = time.monotonic() + START_S
        while not self._is_ready():
            if any(process.poll() is not None for process in self._processes) or time.monotonic() > deadline:
                raise AssertionError((self._folder / "log.txt").read_text()[-3000:])
            time.sleep(0.1)

    def _run(self, machine: Machine, command: str, data: str, *options: str) -> None:
        (self._folder / data).mkdir(exist_ok=True)
        places = (f"-ip={machine.host}", f"-ip.bind={machine.host}", f"-dir={self._folder / data}")
        with (self._folder / "log.txt").open("ab") as log:
            self._processes.append(
                subprocess.Popen(
                    [*machine.prefix, self._program, command, *places, *options],
                    stdout=log,
                    stderr=log,
                    cwd=self._folder,
                    env={"HOME": str(self._folder), "PATH": os.defpath},
                )
            )

    def _without_other_ports(self) -> list[str]:
        """Return options that disable the table services, which some releases run on fixed ports."""
        usage = subprocess.run([self._program, "server", "-h"], capture_output=True, text=True, check=False)
        known = usage.stdout + usage.stderr
        return [f"-s3.port.{name}=0" for name in ("iceberg", "lance") if f"-s3.port.{name} " in known]

    def stop(self) -> None:
        """Kill all processes, as in a crash."""
        for process in self._processes:
            process.kill()
        for process in self._processes:
            process.wait()
        self._processes = []
        for port in (*self._ports.values(), *self._grpc_ports.values(), *sum(self._further_ports, ())):
            for left in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):  # created there regardless of TMPDIR
                left.unlink(missing_ok=True)

    def _is_ready(self) -> bool:
        """Return whether the server accepts writes. The volume server is the last part to start."""
        assign = f"http://{self._host}:{self._ports['master']}/dir/assign"
        with suppress(OSError, ValueError), urllib.request.urlopen(assign, timeout=2) as answer:
            return "fid" in json.load(answer) and answers(f"{self.url}/status")
        return False


def answers(url: str) -> bool:
    """Return whether a server responds at `url`, even if only with status 400 or 403."""
    try:
        with urllib.request.urlopen(url, timeout=2):
            return True
    except urllib.error.HTTPError as error:
        return error.code in (400, 403)
    except OSError:
        return False


def free_port() -> int:
    """Return a port below the ephemeral range, which the system gives to no other program while a server starts."""
    return next(filter(is_free, _PORTS))
