"""The dialog that creates an access key and shows its secret once. The secret exists nowhere else in the dashboard."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from textual import events
from textual.app import ComposeResult

from dfs_core.gateway.s3.key_mapping import SIGNER
from dfs_tui.key_names import KEY_OF
from dfs_tui.sharing.render import unbroken
from dfs_tui.sharing.state import ALL_FOLDERS, CreatedKey, NewAccessKey, Permission
from dfs_tui.widgets.cells import Glyphs, cell
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.form_dialog import FormDialog
from dfs_tui.widgets.format import printable
from dfs_tui.widgets.plain_text import IF_PASTE_FAILS, TEXT_KEY
from dfs_tui.widgets.text_lines import Lines


class AccessKeyDialog(FormDialog[Permission, CreatedKey]):
    """A dialog that asks for the name and permissions of an access key. `create` returns it or an error message."""

    heading = "New access key"

    def __init__(
        self,
        create: Callable[[NewAccessKey], Coroutine[Any, Any, CreatedKey | str]],
        endpoints: Sequence[str],
        glyphs: Glyphs,
    ) -> None:
        super().__init__(tuple(Permission), Permission.OBJECTS, glyphs)
        self._create = create
        self._endpoint = printable(endpoints[0]) if endpoints else f"none yet: {KEY_OF['s3']} in Sharing turns S3 on"
        self._key_name = Field(id="name", compact=True, placeholder="the program or machine that will use it")
        hint = f"with commas, such as restic, home/anna; {ALL_FOLDERS} for all"
        self._folders = Field(id="folders", compact=True, placeholder=hint)
        self._rows = self.field("name", self._key_name), self.field("folders", self._folders)
        self._text = Lines("access-key-text")
        self._hidden, self._copied = False, ""

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, *self._rows, self._text)

    def on_unmount(self) -> None:
        self.outcome = None

    def hide_secrets(self) -> None:
        self._hidden = True
        self.draw()

    def submit(self) -> Coroutine[Any, Any, CreatedKey | str] | None:
        new = NewAccessKey(self._key_name.value.strip(), self.choice, self._folders.value.strip())
        if not new.name:
            self.error = "Type a name."
        elif new.name == SIGNER:
            self.error = f"The name {SIGNER} is reserved for the access key that signs links."
        elif not new.rights.names_folders:
            self.error = f"Type the folders that the key may use, or {ALL_FOLDERS} for all, even private ones."
            self.set_focus(self._folders)
        else:
            return self._create(new)
        return None

    def on_key(self, event: events.Key) -> None:
        if self.outcome is None or event.key not in ("i", "c", "s", "t"):
            return
        event.stop()
        key = self.outcome.key
        if event.key == "s":
            self._hidden = False
        elif event.key == "t":
            self.show_as_text(f"access key id\n{key.access_key_id}", f"secret access key\n{key.secret_access_key}")
        else:
            is_id = event.key == "i"
            self.app.copy_to_clipboard(key.access_key_id if is_id else key.secret_access_key)
            self._copied = f"Copied the {'id' if is_id else 'secret'}. {IF_PASTE_FAILS}"
        self.draw()

    def draw(self) -> None:
        for row in self._rows:
            row.display = self.outcome is None
        if self.outcome is not None:
            self._draw_secret(self.outcome)
            return
        buttons = self.buttons([("enter", "Create"), ("tab", "Next field"), ("up down", "May"), ("esc", "Cancel")])
        self._text.set_lines([*self.choice_lines("may"), *self.status_lines(), (), buttons])

    def _draw_secret(self, created: CreatedKey) -> None:
        width, key = self.line_width, created.key
        secret = (
            [cell("hidden for a screenshot: press s", "dim")]
            if self._hidden
            else unbroken(key.secret_access_key, width)
        )
        lines = [cell("endpoint (region us-east-1)", "dim"), *unbroken(self._endpoint, width)]
        lines += [cell("access key id", "dim"), *unbroken(key.access_key_id, width), cell("secret access key", "dim")]
        notes = [cell("Save the secret now: it will not be shown again.", "warn"), cell(self._copied, "dim")]
        if created.warnings:
            first, *others = created.warnings  # only one is shown, so that the secret stays on a small screen
            note = f"Note: {first}."
            if others:
                note += f" The log of your actions ({KEY_OF['view_activity']}) has {len(others)} more."
            notes.insert(1, cell(note, "warn"))
        buttons = self.buttons([("i", "Copy the id"), ("c", "Copy the secret"), TEXT_KEY, ("esc", "Close")])
        self._text.set_lines([*lines, *secret, (), *self.paragraphs(notes, width), buttons])
