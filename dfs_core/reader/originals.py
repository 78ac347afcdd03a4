"""Read this release's files of the reader. The package itself has only their names, for code that must do no I/O."""

from pathlib import Path


def original(name: str) -> bytes:
    """Return the content of one of FILE_NAMES."""
    return Path(__file__).with_name(name).read_bytes()
