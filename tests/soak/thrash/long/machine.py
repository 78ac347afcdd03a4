"""A machine of the long run: a node with its disks, the installed release, and the commands of its user."""

import asyncio
import contextlib
import os
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

from dfs_core.autolock.slots import read_slots
from dfs_core.client import Client, NodeStatus
from tests.released.program import ROOT
from tests.soak.thrash.long.diary import ABSENCE, Diary, Trouble
from tests.soak.thrash.long.report import PATIENCE_S, Refused, repeated, say
from tests.soak.thrash.nodes import ThrashNode
from tests.support.keyboard import answering_yes
from tests.support.memory_folder import MEMORY

T = TypeVar("T")

_COMMAND_S_MAX = 3600.0  # one command may store gigabytes


class Machine(ThrashNode):
    """Its programs see only its own home directory and key memory, and no service manager."""

    def __init__(self, root: Path, name: str, port: int, diary: Diary) -> None:
        super().__init__(name, root / name, port)
        self.diary = diary
        self.absence = Trouble(ABSENCE, name)
        self.address = f"127.0.0.1:{port}"
        self.disks = self.directory / "disks"
        self.programs = self.directory / "bin"
        self.programs.mkdir(parents=True, exist_ok=True)
        self._key_memory = MEMORY / f"dfs-long-{port}"
        self.sync_service: subprocess.Popen[bytes] | None = None
        self.environment = {
            "PATH": str(self.programs),
            "HOME": str(self.directory),
            "TMPDIR": str(self.directory),
            "LANG": "C.UTF-8",
            "DFS_HOME": str(self.directory / "dfs"),
            "DFS_SYSTEM_ROOT": str(self.directory / "system"),
            "DFS_DATA_DIR": str(self.data_dir),
            "DFS_LISTEN": self.address,
            "DFS_NAME": name,
            "DFS_KEY_MEMORY": str(self._key_memory),
            "DFS_TEST_MACHINE": name,
            "DFS_MDNS": "off",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self._add_program("dfs-core", sys.executable, "-P", "-m", "dfs_core")
        self._add_program("dfs-tui", sys.executable, "-P", "-m", "dfs_tui")
        self._add_program("git", shutil.which("git"), "-c", "user.name=test", "-c", "user.email=test@example.com")
        self._add_program("restic", shutil.which("restic"))
        self._add_program("sudo")  # tests/system/systemd has the real one
        self.install(ROOT)

    def _add_program(self, name: str, *command: str) -> None:
        (self.programs / name).write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        (self.programs / name).chmod(0o755)

    def install(self, source: Path) -> None:
        """Make the programs that start from now on run the release in `source`."""
        self.environment["PYTHONPATH"] = str(source)

    # -- commands

    async def attempt(
        self, *command: str | Path, keyboard: int = subprocess.DEVNULL, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a command, and add its error output to a log."""
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=keyboard,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd=self.directory,
            env=self.environment | variables,
        )
        try:
            output, errors = await asyncio.wait_for(process.communicate(), _COMMAND_S_MAX)
        finally:
            if process.returncode is None:
                process.kill()
        with (self.directory / "commands.log").open("ab") as log:
            log.write(errors)
        return subprocess.CompletedProcess(command, process.returncode, output.decode(), errors.decode())

    def output_of(self, done: subprocess.CompletedProcess[str]) -> str:
        """Return the output of a command. Raises Refused if it has failed."""
        if done.returncode:
            command = " ".join(map(str, done.args))
            raise Refused(f"{self.name}$ {command}: exit code {done.returncode}: {done.stderr.strip()[-600:]}")
        return done.stdout

    async def run(self, *command: str | Path, **variables: str) -> str:
        return self.output_of(await self.attempt(*command, **variables))

    async def dfs(self, *arguments: str | Path) -> str:
        return await self.run("dfs-core", *arguments)

    async def type(self, command: str, paste: str = "", **variables: str) -> None:
        """Run a shell command, enter `paste`, answer its questions with yes, and show its output."""
        with answering_yes(paste) as keyboard:
            done = await self.attempt("/bin/sh", "-uc", command, keyboard=keyboard, **variables)
        say(f"{self.name}$ {command}\n{done.stderr}{self.output_of(done)}")

    def connect(self) -> contextlib.AbstractAsyncContextManager[Client]:
        return Client.connect(self.control, timeout_s=60)

    async def ask(self, question: Callable[[Client], Awaitable[T]]) -> T:
        """Return the node's answer, even if the computer is so busy that a request times out."""

        async def attempt() -> T:
            async with self.connect() as client:
                return await question(client)

        return await repeated(attempt)

    async def status(self) -> NodeStatus:
        return await self.ask(Client.status)

    # -- services

    @property
    def is_up(self) -> bool:
        return self.process is not None and bool(self.ready_file.read_bytes())

    async def start(self) -> None:
        self._key_memory.mkdir(exist_ok=True)
        self.ready_file.write_bytes(b"")
        self.process = self._spawn("node", output=self.ready_file, log=self.log)
        await self.until_ready(PATIENCE_S)

    def start_sync_service(self) -> None:
        log = self.directory / "sync.log"
        self.sync_service = self._spawn("folder", "run", output=log, log=log)

    def _spawn(self, *arguments: str, output: Path, log: Path) -> subprocess.Popen[bytes]:
        with output.open("ab") as stdout, log.open("ab") as stderr:
            return subprocess.Popen(
                ["dfs-core", *arguments],
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                cwd=self.directory,
                env=self.environment,
                process_group=0,  # so that Ctrl-C reaches only the run
            )

    async def stop(self, how: signal.Signals) -> None:
        """End the node and the sync service with a signal. Raises AssertionError if one had exited by itself."""
        services = [each for each in (self.sync_service, self.process) if each]
        self.process = None
        self.sync_service = None
        exited = [each for each in services if each.poll() is not None]
        for service in services:
            service.send_signal(how)
            await asyncio.to_thread(service.wait, PATIENCE_S)
        assert not exited, f"exited unexpectedly on {self.name}: {exited}"

    async def restart(self, how: signal.Signals, down_s: float = 0.0) -> None:
        was_syncing = self.sync_service is not None
        self.diary.begin(self.absence)
        try:
            await self.stop(how)
            self.diary.make_evident(self.absence)
            await asyncio.sleep(down_s)
        finally:
            self.diary.begin_to_mend(self.absence)
            await self.start()
            self.diary.end(self.absence)
            if was_syncing:
                self.start_sync_service()

    def log_from(self, offset: int) -> str:
        """Return what the node has logged since its log had `offset` bytes."""
        with self.log.open("rb") as log:
            log.seek(offset)
            return log.read().decode(errors="replace")

    def lose_memory(self) -> None:
        """Forget the disk key and the id of the running kernel, as a machine does that is switched off."""
        shutil.rmtree(self._key_memory, ignore_errors=True)
        self.environment["DFS_TEST_MACHINE"] = os.urandom(8).hex()

    def disk_key(self) -> bytes | None:
        """Return the key of the unlocked node, or None if it has no autolock."""
        if read_slots(self.data_dir) is None:
            return None
        (file,) = self._key_memory.glob("*/*")
        return file.read_bytes()

    def erase(self) -> None:
        """Delete the data directory and the disks. The logs stay."""
        for directory in filter(Path.exists, (self.data_dir, self.disks)):
            shutil.rmtree(directory)
