"""A terminal for the standard input of commands that ask questions."""

import os
import select
import termios
import threading
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def answering_yes(paste: str = "", *, hidden: str = "") -> Iterator[int]:
    """Yield a terminal on which "yes" is typed whenever no input is pending, as a question discards earlier input.

    `paste` is entered first, such as a recovery sheet. `hidden` is the answer while the echo is off.
    """
    keyboard, terminal = os.openpty()
    if paste:
        os.write(keyboard, f"{paste}\n\x04".encode())  # Ctrl-D, or the answers would count as more of its lines
    done = threading.Event()

    def type_answers() -> None:
        while not done.wait(0.05):
            if not select.select([terminal], [], [], 0)[0]:
                is_hidden = hidden and not termios.tcgetattr(terminal)[3] & termios.ECHO
                os.write(keyboard, f"{hidden}\n\x04".encode() if is_hidden else b"yes\n")

    typist = threading.Thread(target=type_answers)
    typist.start()
    try:
        yield terminal
    finally:
        done.set()
        typist.join()
        os.close(keyboard)
        os.close(terminal)
