"""Run `util/thumbnail_child.py`, and end it if a picture takes too much time or memory.

A small file can take gigabytes to decode, or crash its decoder. The child gets two pipes, and no other descriptor.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import selectors
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from typing import IO

import psutil

from dfs_core.util.child_python import python_command, python_environment
from dfs_core.util.thumbnail_child import MEMORY_MAX, READY, REQUEST, RESPONSE

TIME_MAX_S = 20.0
_POLL_S = 0.05
_JPEG_BYTES_MAX = 8 * 2**20


class DecoderFailed(Exception):
    """The child process has ended, or has exceeded a limit. This says nothing about the picture."""


class DecoderTimedOut(DecoderFailed):
    """The child process has exceeded TIME_MAX_S."""


class ThumbnailProcess:
    """A child process that makes one thumbnail at a time. After any exception, it must be stopped."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(
            python_command("dfs_core.util.thumbnail_child"),
            env=python_environment(),
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,  # a decoder's messages can quote the file
            process_group=0,  # so that Ctrl-C reaches only the parent
        )
        assert self._process.stdin is not None and self._process.stdout is not None
        self._input = self._process.stdin
        self._output = self._process.stdout
        os.set_blocking(self._input.fileno(), False)
        if sys.platform == "linux":
            with contextlib.suppress(OSError):  # the default size only makes the processes take turns more often
                fcntl.fcntl(self._input, fcntl.F_SETPIPE_SZ, 2**20)

    @classmethod
    async def start(cls) -> ThumbnailProcess:
        """Return a process that is ready. Raises DecoderFailed."""
        try:
            process = cls()
        except OSError as error:
            raise DecoderFailed(f"the decoder cannot start: {error}") from None
        try:
            await asyncio.to_thread(process._read, len(READY))
        except BaseException:
            process.stop()
            raise
        return process

    @property
    def is_running(self) -> bool:
        return self._process.poll() is None

    async def thumbnail(self, blocks: AsyncIterator[memoryview], length: int, side: int) -> bytes:
        """Return a JPEG of at most `side` × `side` pixels for the `length` bytes in `blocks`.

        Returns b"" if they are no picture that can be decoded. Raises DecoderFailed, and the errors of `blocks`.
        """
        await asyncio.to_thread(self._write, memoryview(REQUEST.pack(side, length)))
        async for block in blocks:
            await asyncio.to_thread(self._write, block)
        return await asyncio.to_thread(self._read_response)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()
        self._input.close()
        self._output.close()

    def _write(self, data: memoryview) -> None:
        deadline = time.monotonic() + TIME_MAX_S
        while data:
            self._wait(self._input, selectors.EVENT_WRITE, deadline)
            try:
                written = self._input.write(data) or 0
            except BrokenPipeError:
                raise DecoderFailed("the decoder has ended") from None
            data = data[written:]

    def _read_response(self) -> bytes:
        (length,) = RESPONSE.unpack(self._read(RESPONSE.size))
        if length > _JPEG_BYTES_MAX:
            raise DecoderFailed("the decoder sent an invalid response")
        return self._read(length)

    def _read(self, length: int) -> bytes:
        deadline = time.monotonic() + TIME_MAX_S
        data = b""
        while len(data) < length:
            self._wait(self._output, selectors.EVENT_READ, deadline)
            part = self._output.read(length - len(data))
            if not part:
                raise DecoderFailed("the decoder has ended")
            data += part
        return data

    def _wait(self, pipe: IO[bytes], event: int, deadline: float) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(pipe, event)
            while not selector.select(_POLL_S):
                if time.monotonic() > deadline:
                    raise DecoderTimedOut("the decoder took too long")
                if self._resident_bytes() > MEMORY_MAX:
                    raise DecoderFailed("the decoder took too much memory")

    def _resident_bytes(self) -> int:
        try:
            return int(psutil.Process(self._process.pid).memory_info().rss)
        except psutil.Error:
            raise DecoderFailed("the decoder has ended") from None
