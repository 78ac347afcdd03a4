"""What the run has done to the cluster, and when. Alerts are judged by this, and not by what the nodes report."""

import contextlib
import math
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

# What happens to one machine.
ABSENCE, LOST_DISK, DAMAGE, UPGRADE = "absence", "lost disk", "damage", "upgrade"
# And to the whole cluster.
WRITING, REBUILDING = "writing", "rebuilding"


class Trouble(NamedTuple):
    kind: str
    machine: str = ""


class Episode(msgspec.Struct):
    """A trouble may exist from `began` to `ended`, and surely does from `evident` to `mending`. In wall time."""

    trouble: Trouble
    began: float
    evident: float | None = None
    mending: float | None = None
    ended: float | None = None

    @property
    def possible(self) -> tuple[float, float]:
        return self.began, self.ended or math.inf

    @property
    def certain(self) -> tuple[float, float]:
        return self.evident or math.inf, self.mending or self.ended or math.inf


class Diary:
    """The episodes are also kept in `file`, for a run that is resumed."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self.episodes = msgspec.json.decode(file.read_bytes(), type=list[Episode]) if file.exists() else []

    def begin(self, trouble: Trouble) -> None:
        self.episodes.append(Episode(trouble, time.time()))
        self._save()

    def make_evident(self, trouble: Trouble) -> None:
        self._note(trouble, "evident")

    def begin_to_mend(self, trouble: Trouble) -> None:
        self._note(trouble, "mending")

    def end(self, trouble: Trouble) -> None:
        self._note(trouble, "ended")

    @contextlib.contextmanager
    def during(self, trouble: Trouble) -> Iterator[None]:
        self.begin(trouble)
        try:
            yield
        finally:
            self.end(trouble)

    def _note(self, trouble: Trouble, stage: str) -> None:
        for episode in self.episodes:
            if episode.trouble == trouble and episode.ended is None:
                setattr(episode, stage, time.time())
        self._save()

    def _save(self) -> None:
        self._file.write_bytes(msgspec.json.encode(self.episodes))
