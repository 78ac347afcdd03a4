"""Every command prints what its transcript shows."""

from difflib import unified_diff

import pytest

from .make_transcripts import FOLDER, surroundings, transcript


@pytest.mark.parametrize("name", [path.stem for path in sorted(FOLDER.glob("*.txt"))])
async def test_commands_print_what_the_transcript_shows(name, tmp_path):
    """A second for each: some 50 commands."""
    kept = (FOLDER / f"{name}.txt").read_text(encoding="utf-8")
    async with surroundings(tmp_path) as world:
        now = await transcript(kept, world)
    changes = "\n".join(unified_diff(kept.splitlines(), now.splitlines(), "the transcript", "printed", lineterm=""))
    assert not changes, f"{changes}\nif this is intended, run `make refresh`"
