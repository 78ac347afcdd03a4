"""The record of what the users wrote, discarded and excluded, from which the laws know what to expect.

Each edit puts a unique token into its file. The record is exact while the machines are in sync. Between two such
moments, concurrent actions can have several right outcomes, and the record notes which tokens that concerns.
"""

import time
from collections import Counter
from collections.abc import Iterable
from pathlib import PurePosixPath

from tests.soak.sync_model.trees import Tree, is_kept_rules, parents, tokens_in

IGNORE = ".dfsignore"
PATTERNS = ("*.env", "build/")


def patterns_matching(name: str) -> set[str]:
    """Return those of PATTERNS that can exclude the file `name`."""
    *folders, last = name.split("/")
    matches = (any(part.endswith(".env") for part in (*folders, last)), "build" in folders)
    return {pattern for pattern, is_match in zip(PATTERNS, matches, strict=True) if is_match}


def is_ignore_file(name: str) -> bool:
    """Return whether `name` is an ignore file or a conflict copy of one."""
    last = PurePosixPath(name).name
    return last == IGNORE or last.startswith(f"{IGNORE}.conflict-")


def excluding_patterns(tree: Tree, name: str) -> set[str]:
    """Return the patterns in the ignore files of `tree` that exclude the file `name`."""
    found = set()
    for path, item in tree.items() if patterns_matching(name) else ():
        folder = path.rpartition("/")[0]
        if (is_ignore_file(path) or is_kept_rules(path)) and folder in parents(name):
            found |= patterns_matching(name[len(folder) :].lstrip("/")).intersection(item.data.decode().split())
    return found


class Ledger:
    """A record of the changes that users made on all machines, against which the model checks the sync."""

    def __init__(self, tokens_after: int = 0) -> None:
        self.diary: list[str] = []
        self.wanted: set[bytes] = set()  # written, and not discarded by any user
        self.discarded: set[bytes] = set()
        self.may_return: set[bytes] = set()  # one user may have kept these while another one discarded them
        self.secrets: dict[bytes, set[str]] = {}  # the patterns that excluded each token when it was written
        self.lifted: set[str] = set()  # patterns that a user has removed somewhere since the machines were in sync
        self.actors: set[str] = set()  # the machines whose users have acted since then
        self.modes = {0o644}  # the permissions that users gave to files
        self._count, self._began_s = tokens_after, time.monotonic()

    def log(self, text: str) -> None:
        self.diary.append(f"{time.monotonic() - self._began_s:8.3f} {text}")

    def new_token(self) -> bytes:
        self._count += 1
        self.wanted.add(token := b"<%04d>" % self._count)
        return token

    def discard(self, tokens: Iterable[bytes]) -> None:
        self.discarded.update(tokens)
        self.wanted -= self.discarded

    def in_sync(self, trees: list[Tree], stored: set[bytes]) -> None:
        """Start afresh from `trees`, which have passed the laws. `stored` are the tokens that the cluster has seen."""
        self.wanted = tokens_in(*trees)
        self.discarded -= self.wanted
        self.may_return = set()
        for tree in trees:
            counts = Counter(token for item in tree.values() for token in item.tokens)
            self.may_return |= {token for token, count in counts.items() if count > 1}
        excludable = tokens_in(*({name: tree[name] for name in tree if patterns_matching(name)} for tree in trees))
        self.may_return |= excludable & stored  # a deletion of an excluded file stays on its machine
        self.secrets = {token: patterns for token, patterns in self.secrets.items() if token not in stored}
        for tree in trees if self.lifted else ():
            for name, item in tree.items():
                for token in item.tokens & self.secrets.keys():
                    self.secrets[token] = excluding_patterns(tree, name)
        self.lifted, self.actors = set(), set()
