"""Builders for valid log commands. This also runs under older releases (`tests/released/database_workload.py`)."""

from random import Random

from msgspec.structs import replace

from dfs_core.encoding.commands import (
    Abandon,
    Admit,
    Commit,
    Condemn,
    Forget,
    KeepSnapshot,
    ManifestPage,
    Refer,
    Remove,
    SecretEpoch,
    SetMember,
    SetSetting,
    Settle,
    Tick,
)
from dfs_core.encoding.peer_messages import MemberRecord

try:
    from dfs_core.encoding.commands import FoundCluster
except ImportError:  # tests/released also runs this module under releases before 0.16.0
    from dfs_core.encoding.commands import Found as FoundCluster

SEALED = 65_536 + 16


class Drafts:
    """Commands with random ids from one seed; every value can be overridden by name."""

    def __init__(self, seed=1):
        self.random = Random(seed)
        self.founder = self.member(role="full")

    def bytes(self, size=16):
        return self.random.randbytes(size)

    def member(self, role="full", **values):
        node = values.pop("node", None) or self.bytes(32)
        known = MemberRecord(node, b"certificate of " + node, role, "", 10**9, "joined", ["127.0.0.1:3000"])
        return replace(known, **values)

    def found(self, **values):
        known = FoundCluster(self.bytes(), cluster=self.bytes(), founder=self.founder, copies=3, chunk_bytes=65_536)
        return replace(known, **values)

    def admit(self, member=None, **values):
        known = Admit(self.bytes(), self.bytes(32), member or self.member(), invited_by=self.founder.node)
        return replace(known, **values)

    def set_member(self, node, **values):
        return SetMember(self.bytes(), node, **values)

    def set_setting(self, name, value):
        return SetSetting(self.bytes(), name, value)

    def addresses(self, count):
        return [self.bytes(32) for _ in range(count)]

    def page(self, number=1, addresses=1, **values):
        names = self.addresses(addresses) if isinstance(addresses, int) else addresses
        known = ManifestPage(number, b"".join(names), SEALED, tail_bytes=4_112, sealed=b"sealed %d" % number)
        return replace(known, **values)

    def refer(self, upload, page=None, as_of=0):
        return Refer(self.bytes(), upload, page or self.page(), as_of)

    def abandon(self, upload):
        return Abandon(self.bytes(), upload)

    def commit(self, key, pages=(), **values):
        version_id = values.pop("version_id", None) or self.bytes()
        known = {
            "id": version_id,
            "version_id": version_id,
            "key": key,
            "size": 1_000,
            "mtime_ns": 1_700_000_000_000_000_000,
            "mode": 0o644,
            "content_token": self.bytes(32),
            "head": b"sealed head of " + version_id,
            "pages": list(pages),
            "page_count": len(pages),
            "as_of": 0,
            "stored_by": self.founder.node,
            "wall_ms": 1_700_000_000_000,
        }
        return Commit(**{**known, **values})

    def remove(self, key, purge=False, wall_ms=1_700_000_000_000):
        return Remove(self.bytes(), key, wall_ms, purge)

    def condemn(self, *addresses, sizes=()):
        return Condemn(self.bytes(), b"".join(sorted(addresses)), list(sizes) or [SEALED] * len(addresses))

    def forget(self, horizon):
        return Forget(self.bytes(), horizon)

    def secret_epoch(self, number=1, **values):
        return replace(SecretEpoch(self.bytes(), number, self.bytes(32), authority=b"certificate"), **values)

    def keep_snapshot(self, number=1, **values):
        known = {
            "id": self.bytes(),
            "number": number,
            "taken_at": 1,
            "epoch": 1,
            "snapshot_id": self.bytes(16),
            "size": 70_000,
            "pages": [self.page(1, 3), self.page(2, 1, chunk_bytes=400, tail_bytes=400)],
            "page_count": 2,
            "as_of": 0,
        }
        return KeepSnapshot(**{**known, **values})

    def settle(self, target):
        return Settle(self.bytes(), target)

    def tick(self):
        return Tick(self.bytes())
