"""Generate the tables in docs/protocol.md: `python docs/make_protocol.py`. A test fails if they are out of date.

The tables of messages and of structures come from the message classes. All other text is written in the document.
"""

from __future__ import annotations

import re
import typing
from pathlib import Path

import msgspec

from dfs_core.encoding import (
    admin_messages,
    alert_messages,
    batch_lookup_messages,
    control_messages,
    delta_messages,
    folder_move_messages,
    peer_messages,
    space_messages,
    sync_checkpoint_messages,
    trash_messages,
)
from dfs_core.encoding.message_base import Done, Failed, protocol_of
from dfs_core.encoding.messages import ALL_MESSAGES, RAFT_MESSAGES, declared_in, senders_of, tag_of

PLACE = Path(__file__).with_name("protocol.md")
BEGIN, END = "<!-- Made by docs/make_protocol.py from the message classes. -->\n", "<!-- End of the made part. -->\n"
SECTIONS: dict[str, tuple[type[msgspec.Struct], ...]] = {
    "Responses to any request": (Done, Failed),
    "Between nodes": declared_in(peer_messages),
    "Between nodes: Raft": RAFT_MESSAGES,
    "From clients": (*declared_in(control_messages), *declared_in(batch_lookup_messages)),
    "From clients: health, layout, workers, secrets": declared_in(admin_messages),
    "Alerts": declared_in(alert_messages),
    "Space": declared_in(space_messages),
    "Folder moves": declared_in(folder_move_messages),
    "Deleted files": declared_in(trash_messages),
    "Sync checkpoints": declared_in(sync_checkpoint_messages),
    "Delta uploads": declared_in(delta_messages),
}
ROLES = ("full", "vault", "operator", "local", "joiner", "recovery")


def structures() -> list[type[msgspec.Struct]]:
    """Return the structures that messages contain, sorted by name."""
    found: set[type[msgspec.Struct]] = set()

    def visit(kind: object) -> None:
        if isinstance(kind, type) and issubclass(kind, msgspec.Struct) and kind not in found:
            found.add(kind)
            for field in msgspec.structs.fields(kind):
                visit(field.type)
        for argument in typing.get_args(kind):
            visit(argument)

    for message in ALL_MESSAGES:
        visit(message)
    return sorted((kind for kind in found if kind.__struct_config__.tag is None), key=lambda kind: kind.__name__)


def fields_of(kind: type[msgspec.Struct]) -> str:
    """Return the field names, each with its protocol version if an older receiver must not ignore the field."""
    later = getattr(kind, "field_protocols", {})
    names = (f"{name} (since {later[name]})" if name in later else name for name in kind.__struct_fields__)
    return ", ".join(names) or "–"


def row_of(kind: type[msgspec.Struct]) -> str:
    """Return the table row of a message."""
    reply: type[msgspec.Struct] | None = getattr(kind, "reply", None)
    response = f"`{tag_of(reply)}`" if reply else "–"
    senders = ", ".join(role for role in ROLES if role in senders_of(kind)) or "–"
    return f"| `{tag_of(kind)}` | {fields_of(kind)} | {response} | {senders} | {protocol_of(kind)} |\n"


def tables() -> str:
    """Return the generated part of the document."""
    text = ""
    for heading, kinds in SECTIONS.items():
        text += f"\n### {heading}\n\n"
        text += "| Tag | Fields, in order | Response | Sent by | Since version |\n|---|---|---|---|---|\n"
        text += "".join(map(row_of, kinds))
    text += "\n### Structures in messages\n\n| Structure | Fields, in order |\n|---|---|\n"
    text += "".join(f"| {kind.__name__} | {fields_of(kind)} |\n" for kind in structures())
    return text + "\n"


def document() -> str:
    """Return the text of docs/protocol.md."""
    written = PLACE.read_text(encoding="utf-8")
    return re.sub(f"(?<={re.escape(BEGIN)}).*(?={re.escape(END)})", lambda _: tables(), written, flags=re.DOTALL)


if __name__ == "__main__":
    PLACE.write_text(document(), encoding="utf-8")
