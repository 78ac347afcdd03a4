"""Replace `tmp_path` with a directory in memory, for the files of simulated nodes."""

from tests.support.memory_folder import tmp_path

__all__ = ["tmp_path"]
