"""Pass the errors of all widgets to the app, without the damage that they do in Textual.

There, a widget stops handling messages once a handler has raised, one widget that cannot be rendered prevents the whole
frame, and only its own widget learns that a worker has failed. Textual's classes are changed, not subclassed, because
it creates some widgets itself.
"""

from __future__ import annotations

from textual.geometry import Region
from textual.message import Message
from textual.message_pump import MessagePump
from textual.strip import Strip
from textual.widget import Widget
from textual.worker import Worker, WorkerState

_dispatch_message = MessagePump._dispatch_message
_render_lines = Widget.render_lines


async def _guarded_dispatch(self: MessagePump, message: Message) -> None:
    try:
        await _dispatch_message(self, message)
        if isinstance(message, Worker.StateChanged) and message.state is WorkerState.ERROR and message.worker.error:
            raise message.worker.error
    except Exception as error:  # noqa: BLE001 - the app reports it
        self.app._handle_exception(error)


def _guarded_render(self: Widget, crop: Region) -> list[Strip]:
    try:
        return _render_lines(self, crop)
    except Exception as error:  # noqa: BLE001 - the app reports it
        self.app._handle_exception(error)
        return [Strip.blank(crop.width, self.rich_style)] * crop.height


def install() -> None:
    """Guard all widgets of this process."""
    MessagePump._dispatch_message = _guarded_dispatch  # type: ignore[method-assign]
    Widget.render_lines = _guarded_render  # type: ignore[method-assign]
