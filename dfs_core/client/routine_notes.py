"""The notes of a transfer that need nobody's attention.

A watcher's `noted` receives plain texts. A note is routine if the run has done its job all the same, and the user has
nothing to decide or repair. Every other note is a problem, so a note that nobody has classified is never hidden.
"""


class Routine(str):
    """The text of a note that is no problem."""

    __slots__ = ()


class Skipped(Routine):
    """The note about a file that is never transferred, so that the two sides stay different."""

    __slots__ = ()


class SpecialFileSkipped(Skipped):
    """The note about a socket, pipe or device, which a summary can count instead."""

    __slots__ = ()
