"""The first step of adding a machine: choose what it is for."""

from __future__ import annotations

from typing import ClassVar, NamedTuple

from textual.app import ComposeResult
from textual.binding import Binding, BindingType

from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import Dialog, Prose


class Role(NamedTuple):
    label: str
    purpose: str
    note: str
    role: str  # of the invitation
    can: str = ""  # an operator's permission, unless it is the default


ROLES = {
    "full": Role(
        "full node", "stores and serves files", "It gets the cluster's keys, so use a machine that you trust.", "full"
    ),
    "vault": Role(
        "vault", "keeps copies that it cannot read", "Put it in another place, against fire and theft.", "vault"
    ),
    "witness": Role(
        "witness", "only votes", "With it, a cluster of two full nodes works while one is down.", "witness"
    ),
    "operator": Role(
        "operator",
        "uses the cluster, and stores nothing",
        "It may read, change and share the folders that you choose next, but destroy no history.",
        "operator",
    ),
    "manage": Role(
        "operator",
        "may also manage the cluster",
        "It may also delete files permanently, and so may its thief.",
        "operator",
        can="manage",
    ),
}
_LABEL_WIDTH = 12


class RoleDialog(Dialog[str]):
    """A list of the roles, whose result is a key of `ROLES`. With `uses_sudo`, only root can invite full nodes."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("down,j,tab", "choose(1)", show=False),
        Binding("up,k,shift+tab", "choose(-1)", show=False),
        Binding("enter", "submit", show=False),
    ]
    heading = "Add a machine"

    def __init__(self, role: str, glyphs: Glyphs, *, uses_sudo: bool) -> None:
        super().__init__(glyphs)
        self._role = role
        self._uses_sudo = uses_sudo
        self._choices = Prose("role-choices")
        self._below = Prose("role-below")

    def compose(self) -> ComposeResult:
        self._draw()
        yield self.frame(self.heading, self._choices, self._below)

    def action_choose(self, step: int) -> None:
        names = list(ROLES)
        self._role = names[(names.index(self._role) + step) % len(names)]
        self._draw()

    def action_submit(self) -> None:
        self.dismiss(self._role)

    def _draw(self) -> None:
        self._choices.set_lines([*map(self._choice_line, ROLES), ""])
        lines: list[str | Cell] = [ROLES[self._role].note]
        if self._uses_sudo and self._role == "full":
            lines.append("Only root may invite it: sudo may ask for your password.")
        lines.append(cell("To replace a machine, add the new one, then remove the old one.", "dim"))
        step = "Choose its folders" if self._role == "operator" else "Make the invitation"
        buttons = self.buttons([("enter", step), ("up down", "Choose"), ("esc", "Cancel")])
        self._below.set_lines([*lines, "", buttons])

    def _choice_line(self, name: str) -> Cell:
        role = ROLES[name]
        label = role.label.ljust(_LABEL_WIDTH)
        if name == self._role:
            return (f"(*) {label}", "strong"), (role.purpose, "")
        return (f"( ) {label}", ""), (role.purpose, "dim")
