"""A directory in which somebody works."""

from pathlib import Path
from random import Random

from tests.soak.thrash.long.ledger import digest_of

_SIZES = (300, 3_000, 30_000, 300_000, 2_000_000)  # stored in the catalog, in packs, and as chunk files


def new_name(rng: Random) -> str:
    return f"{rng.randbytes(6).hex()}.doc"


def new_content(rng: Random) -> bytes:
    return rng.randbytes(rng.choice(_SIZES) // 2).hex().encode()


def work_in(directory: Path, rng: Random) -> None:
    """Create five files. Then edit two files, rename one and delete one."""
    directory.mkdir(parents=True, exist_ok=True)
    for _ in range(5):
        (directory / new_name(rng)).write_bytes(new_content(rng))
    *edited, renamed, deleted = rng.sample(sorted(directory.glob("*.doc")), 4)
    for path in edited:
        content = path.read_bytes()
        at = rng.randrange(len(content))
        path.write_bytes(content[:at] + rng.randbytes(50) + content[at:])
    renamed.rename(directory / new_name(rng))
    deleted.unlink()


def digests_in(directory: Path) -> dict[str, str]:
    return {str(path.relative_to(directory)): digest_of(path) for path in directory.rglob("*") if path.is_file()}
