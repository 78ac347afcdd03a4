"""A terminal driver for Textual that blocks until a key is pressed.

Textual's own driver polls for input ten times a second, which accounts for a fifth of an idle dashboard's CPU time.
This driver uses a timeout (a tenth of a second) only after a lone escape byte, which may be the start of a longer key
sequence.

The driver also ends the dashboard when the terminal is gone. Textual would keep running without it, or block forever
once its output buffer is full.
"""

from __future__ import annotations

import os
import selectors
from codecs import getincrementaldecoder
from collections.abc import Callable, Iterable
from functools import partial
from typing import IO, Any

from textual.app import App
from textual.message import Message

from dfs_tui.startup.shutdown import hang_up
from dfs_tui.startup.terminal_background import Background
from dfs_tui.startup.terminal_capabilities import Capabilities
from dfs_tui.textual_internals.drivers import KeyParser, TerminalDriver
from dfs_tui.widgets.screen_diff import ScreenDiff

SEQUENCE_TIMEOUT_S = 0.1  # the longest pause within a key sequence
READ_BYTES = 4096


class TerminalOutput:
    """A wrapper for the terminal's output file. The first failed write calls `hang_up`, and later writes are
    ignored.
    """

    def __init__(self, file: IO[str]) -> None:
        self._file = file
        self._gone = False

    def write(self, text: str) -> int:
        self._do(partial(self._file.write, text))
        return len(text)

    def flush(self) -> None:
        self._do(self._file.flush)

    def fileno(self) -> int:
        return self._file.fileno()

    def _do(self, action: Callable[[], object]) -> None:
        if self._gone:
            return
        try:
            action()
        except OSError:
            self._gone = True
            hang_up()


class BlockingDriver(TerminalDriver):
    """A Textual driver whose input thread blocks instead of polling. `disable_input` wakes it, so it still stops
    quickly.

    `capabilities` detects the terminal's image protocol. If it is None, no images are drawn. `background` detects its
    colour.
    """

    capabilities: Capabilities | None = None
    background: Background | None = None

    def __init__(self, app: App[object], **options: Any) -> None:
        super().__init__(app, **options)
        self.screen_diff = getattr(app, "screen_diff", ScreenDiff())
        self.output = TerminalOutput(self.output)  # type: ignore[assignment]
        self._ended, self._end = os.pipe()  # becomes readable when the input thread must exit

    def write(self, data: str) -> None:
        """Write `data` to the terminal, leaving out the cells that are already on the screen.

        Images are encoded in the terminal's image protocol.
        """
        data = self.screen_diff.diff(data)
        if self.capabilities is not None and self.capabilities.known is not None:
            data = self.capabilities.known.substitute(data)
        super().write(data)

    def start_application_mode(self) -> None:
        super().start_application_mode()
        if self.capabilities is not None:
            self.capabilities.write = self.write
        if self.background is not None:
            self.write(self.background.query)

    def stop_application_mode(self) -> None:
        if self.capabilities is not None:
            self.capabilities.write = None
            if self.capabilities.known is not None:
                self.write(self.capabilities.known.clear())
        super().stop_application_mode()

    def disable_input(self) -> None:
        os.write(self._end, b"\0")
        try:
            super().disable_input()
        finally:
            os.read(self._ended, 1)

    def run_input_thread(self) -> None:
        """Read keys, pastes and clicks and send them to the app, until input is disabled or the terminal is gone."""
        parser = KeyParser()
        decode = getincrementaldecoder("utf-8")("replace").decode  # a terminal may send Latin-1
        detector = self.capabilities or Capabilities("blocks", {})

        def feed(text: str) -> None:
            if text:  # empty in the middle of a multi-byte character; the parser would take that for EOF
                self._deliver(parser.feed(text))

        with selectors.SelectSelector() as selector:  # the kqueue of macOS refuses /dev/tty
            selector.register(self.fileno, selectors.EVENT_READ)
            selector.register(self._ended, selectors.EVENT_READ)
            while not self.exit_event.is_set():
                ready = selector.select(
                    SEQUENCE_TIMEOUT_S if parser.is_within_sequence or detector.may_hold_key else None
                )
                if any(key.fd == self.fileno for key, _ in ready):
                    try:
                        data = os.read(self.fileno, READ_BYTES)
                    except OSError:
                        data = b""
                    if not data:
                        hang_up()
                        return
                    text = decode(data) if self.background is None else self.background.filter_input(decode(data))
                    feed(detector.filter_input(text) if detector.awaits_reply else text)
                elif detector.may_hold_key:
                    feed(detector.release())
                self._deliver(parser.tick())

    def _deliver(self, events: Iterable[Message]) -> None:
        """Send the events of one read to the app together, with one time of arrival.

        A dropped path is recognised by the short pauses between its keys. On a busy machine, this thread can be
        suspended between two keys, and the rest of the path would then trigger key bindings.
        """
        if batch := list(events):
            for event in batch:
                event.time = batch[-1].time
            self.call_in_loop(self._process_batch, batch)

    def _process_batch(self, batch: list[Message]) -> None:
        for event in batch:
            self.process_message(event)
