"""Names and addresses that a vault could choose, and that must not make a recovery sheet unreadable."""

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.model.ids import ClusterId

SHEET = RecoverySheet(ClusterId(bytes(range(16))), ClusterSecrets({1: b"\x11" * 32}, 1))
_OTHER_CODE = RecoverySheet(ClusterId(b"o" * 16), SHEET.secrets).code()

ODD_VAULTS = [
    ("dfs-remote", ["shed.example:7420", "[fe80::1%eth0]:7420"]),
    ("dfsr1", [".".join(_OTHER_CODE[at : at + 50] for at in range(0, len(_OTHER_CODE), 50)) + ":7420"]),
    ("dotted", [".".join(_OTHER_CODE[:5].upper()) + _OTHER_CODE[5:] + ":7420"]),
    ("hyphens", [f"dfs-r-1-{_OTHER_CODE[6:]}:7420"]),
    ("Müller_倉庫", []),
    ("a\n\n\x1b[2J<b>&", ["dfs:1"]),
    *[(f"dfsri-{number}", ["10.0.0.1:7420"]) for number in range(9)],
]
