"""The dialog for adding a local node, with fields for its name, data directory, port and capacity.

An empty field shows the default that will be used, so pressing enter right away adds another node like the existing
ones. The input is validated as it is typed, by the same code that will create the node. The dialog also shows the
equivalent shell command.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal
from textual.widgets import Input

from dfs_tui.cluster.shared_value_types import NewNode, NodeProposal
from dfs_tui.nodes.new_node_form import FIELDS, AddRequested, command_line, fields_of, read_fields, wrap_command
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import MARGIN, Dialog
from dfs_tui.widgets.fields import DropInput, ListDirectory, PathInput
from dfs_tui.widgets.path_dialogs import choice_lines
from dfs_tui.widgets.text_lines import Lines

WIDTH = 68
LABELS = {"name": "name", "folder": "directory", "port": "port", "capacity": "capacity"}
_FIELD_HELP = {
    "name": "the name of the node and of its data directory",
    "folder": "the directory for its data and its log; tab completes",
    "port": "the port that other nodes connect to",
    "capacity": "how much of the disk it may use, like 500G",
}
Propose = Callable[[NewNode], Awaitable[NodeProposal | str]]  # returns a proposal or an error message


class NextPathInput(PathInput):
    """A path field in which tab completes the path, or moves to the next field if there is nothing to complete."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("tab", "complete_or_next", show=False)]

    def __init__(self, list_directory: ListDirectory, *, value: str = "", id: str | None = None) -> None:  # noqa: A002
        super().__init__(list_directory, value=value, id=id)
        self._completed = value

    async def action_complete_or_next(self) -> None:
        """Complete the path, or move to the next field if it is empty or unchanged since the last completion."""
        if self.value.strip() in ("", self._completed):
            self.screen.focus_next()
        else:
            await self.action_complete()

    async def _complete(self, text: str) -> None:
        await super()._complete(text)
        self._completed = self.value


class AddNodeDialog(Dialog[AddRequested]):
    """The form for adding a local node. It closes with an `AddRequested` only once all fields are valid."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("enter", "submit", show=False),  # for an enter that arrives before any field has the focus
        Binding("down", "app.focus_next", show=False),
        Binding("up", "app.focus_previous", show=False),
    ]

    def __init__(
        self, new: NewNode, *, propose: Propose, list_directory: ListDirectory, glyphs: Glyphs, error: str = ""
    ) -> None:
        """Create the dialog with the values of `new` in its fields.

        `error` is the reason why an earlier attempt with these values failed.
        """
        super().__init__(glyphs)
        self._replaces = new.replaces
        self._propose = propose
        self._error = error
        self._proposal: NodeProposal | None = None
        self._choices: Sequence[str] = ()
        self._check_error = ""  # why the last validation could not be run
        self._submitted = self._checking = False
        self.command = ""  # the equivalent command, as it is shown
        values = fields_of(new)
        self._fields: dict[str, Input] = {
            name: NextPathInput(list_directory, value=values[name], id=f"add-{name}")
            if name == "folder"
            else DropInput(value=values[name], id=f"add-{name}", compact=True, select_on_focus=False)
            for name in FIELDS
        }
        self._rows: dict[str, Horizontal] = {name: self.field(LABELS[name], self._fields[name]) for name in FIELDS}
        self._about = Lines("add-about")
        self._below = Lines("add-below")

    def compose(self) -> ComposeResult:
        yield self.frame("Add a node on this machine", self._about, *self._rows.values(), self._below)

    def on_mount(self) -> None:
        self._fields["name"].focus()
        for field in self._fields.values():
            field.cursor_position = len(field.value)
        self._draw()
        self._check()

    # -- events

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self._choices = ()
        self._submitted = False
        self._check()

    def on_path_input_choices_found(self, message: PathInput.ChoicesFound) -> None:
        message.stop()
        self._choices = message.choices
        self._draw()

    def on_drop_input_text_pasted(self, message: DropInput.TextPasted) -> None:
        message.stop()
        message.field.insert_pasted(message.text)

    def on_descendant_focus(self) -> None:
        self._choices = ()
        self._draw()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        self.action_submit()

    @property
    def is_confirming(self) -> bool:
        return self._submitted

    def action_submit(self) -> None:
        """Validate the input, and close the dialog with the new node if it is valid."""
        self._submitted = True
        self._check()

    def _read(self) -> tuple[NewNode, dict[str, str]]:
        return read_fields({name: field.value for name, field in self._fields.items()}, self._replaces)

    def _check(self) -> None:
        self._checking = True
        # Pass the function, not its coroutine: a worker that is replaced before it starts would never await it.
        self.run_worker(self._validate, group="check", exclusive=True, exit_on_error=False)  # type: ignore[arg-type]

    async def _validate(self) -> None:
        """Validate the form with a dry run of adding the node. Close the dialog if it was submitted and has no errors.

        Fields that cannot be parsed are left empty in the dry run, and reported as errors.
        """
        new, parse_errors = self._read()
        found = await self._propose(new)
        self._checking = False
        if isinstance(found, str):
            self._proposal, self._check_error = None, found
        else:
            self._proposal, self._check_error = found, ""
        if self._submitted and not self._errors(parse_errors):
            assert self._proposal is not None
            self.dismiss(AddRequested(new, command_line(new, self._proposal.root)))
            return
        self._submitted = False
        self._draw()

    def _errors(self, parse_errors: dict[str, str]) -> dict[str, str]:
        problems = (
            dict(self._proposal.troubles) if self._proposal is not None else {"": self._check_error or "checking ..."}
        )
        return {**problems, **parse_errors}

    # -- drawing

    def _draw(self) -> None:
        new, parse_errors = self._read()
        errors = self._errors(parse_errors) if not self._checking or parse_errors else dict(parse_errors)
        self._show_defaults(new)
        for name, row in self._rows.items():
            row.set_class(name in errors, "-wrong")
        head = [cell(line, "bad") for line in fmt.wrap(f"{self.glyphs.down} {self._error}", WIDTH)]
        self._about.display = bool(self._error)
        self._about.set_lines([*head, ()])
        root = self._proposal.root if self._proposal is not None else ""
        self.command = command_line(new, root)
        command = [cell(line, "accent") for line in wrap_command(self.command, WIDTH)]
        enter = [] if errors else [("enter", "Add it")]
        keys = self.buttons([*enter, ("tab", "next field"), ("esc", "Cancel")])
        self._below.set_lines(
            [(), *self._help_lines(errors), (), cell("Equivalent command:", "dim"), *command, (), keys]
        )

    def _help_lines(self, errors: dict[str, str]) -> list[Cell]:
        """Return the lines below the form.

        They show the first of these that exists: path completions, the focused field's error, another field's error, or
        help for the focused field.
        """
        if self._choices:
            return choice_lines(self._choices, self.size.width - MARGIN, self.glyphs)
        current = next((name for name, field in self._fields.items() if field is self.focused), FIELDS[0])
        field = current if current in errors else next(iter(errors), None)
        if field is None:
            return [
                self._capacity_warning()
                if current == "capacity" and self._capacity_warning()
                else cell(_FIELD_HELP[current], "dim")
            ]
        label = f"{LABELS[field]}: " if field and field != current else ""
        lines = fmt.wrap(f"{self.glyphs.down} {label}{fmt.printable(errors[field])}", WIDTH)
        return [cell(line, "warn") for line in lines]

    def _capacity_warning(self) -> Cell:
        found = self._proposal
        if found is None or not 0 <= found.free_bytes < found.chosen.capacity_bytes:
            return ()
        return cell(f"{self.glyphs.attention} only {fmt.size(found.free_bytes)} are free on that disk", "warn")

    def _show_defaults(self, new: NewNode) -> None:
        """Show the proposed default values as placeholders in the empty fields."""
        found = self._proposal
        if found is None:
            return
        chosen = found.chosen
        free = f"the {fmt.size(found.free_bytes)} that are free" if found.free_bytes >= 0 else "the free space"
        folder = fmt.tilde(chosen.folder)
        shown = {
            "name": chosen.name,
            "folder": fmt.clip_middle(fmt.printable(folder), WIDTH - 13, self.glyphs.ellipsis),
            "port": str(chosen.port),
            "capacity": f"90% of {free}",
        }
        for name, text in shown.items():
            self._fields[name].placeholder = text
