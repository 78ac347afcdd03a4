"""A user who sends random input to one dashboard, as a terminal would, and notes what goes wrong."""

import traceback
from collections import Counter, deque
from dataclasses import dataclass, field

from textual import events
from textual.geometry import Size
from textual.keys import _character_to_key, key_to_character

from dfs_tui.app.error_reports import origin_of
from tests.support.virtual_time import advance, advance_until, settle
from tests.unit.tui.random_input.inputs import draw, route_to

PAUSE_CHANCE = 0.12  # frames cost the most, so most inputs arrive before the next one
MOUSE_EVENTS = {
    "click": [events.MouseDown, events.MouseUp],
    "double click": [events.MouseDown, events.MouseUp] * 2,
    "drag": [events.MouseDown, events.MouseMove, events.MouseUp],
    "scroll": [events.MouseScrollDown, events.MouseScrollDown, events.MouseScrollUp],
}


@dataclass
class Findings:
    """The number of random inputs that each place has got, and the first report of each distinct failure."""

    reached: Counter[str] = field(default_factory=Counter)
    failures: dict[str, str] = field(default_factory=dict)


class RandomUser:
    """The user of `app`. `name` identifies the run in reports."""

    def __init__(self, app, random, findings, name):
        self._app = app
        self._random = random
        self._findings = findings
        self._name = name
        self._recent = deque(maxlen=12)

    def note_failure(self, error):
        """Add `error` to the findings, with the inputs that came before it."""
        report = f"{self._name}, after {list(self._recent)}:\n{''.join(traceback.format_exception(error, limit=-8))}"
        self._findings.failures.setdefault(origin_of(error), report)

    async def visit(self, places, stay):
        """Head for each of the `places`, and send `stay` random inputs from there."""
        reached = self._findings.reached
        for place in places:
            await self._go_to(place)
            if self._place != place:  # a filter, marks or a failing request may have been in the way
                await self._go_to(place)
            leave_at = reached.total() + stay
            while reached.total() < leave_at:
                await self._do_something()
        await self._pause(1.0)

    @property
    def _in_dialog(self):
        return len(self._app.screen_stack) > 1

    @property
    def _place(self):
        return type(self._app.screen).__name__ if self._in_dialog else self._app.key_context.rpartition("/")[2]

    async def _go_to(self, place):
        if self._app.size.width < 60 or self._app.size.area > 80 * 24:
            await self._send("resize", 80, 24)
        await advance_until(self._escape, within_s=10)  # fails if the dashboard no longer reacts to keys
        if self._app.local_pane.shown:
            await self._send("key", "4")
            await self._send("key", "m")
        for step in route_to(place):
            await self._send(*step)
            if step[0] == "paste" or step[1] == "m":  # these wait for the disk
                await self._pause(0.8)
        await self._pause(0.4)

    async def _escape(self):
        """Press esc, and return whether the dashboard has handled all keys and shows no dialog."""
        await self._send("key", "escape")
        return not self._in_dialog and not self._app.key_queue.has_unseen_keys

    async def _do_something(self):
        for step in draw(self._random, self._app.key_context, in_dialog=self._in_dialog):
            self._findings.reached[self._place] += 1
            await self._send(*step)
        if self._random.random() < PAUSE_CHANCE:
            await self._pause(self._random.choice([0.02, 0.02, 0.3]))

    async def _pause(self, seconds):
        self._app.refresh_now()
        await advance(seconds)

    async def _send(self, kind, *arguments):
        self._recent.append(f"{kind} {' '.join(map(str, arguments))}"[:60])
        for event in self._events(kind, *arguments):
            self._app.post_message(event)
        self._app.call_later(self._app.drops.flush_keys)  # as after a pause, or the keys would count as a dropped path
        await settle()
        assert self._app.is_running and self._app.return_code is None, "the dashboard has ended"

    def _events(self, kind, first, second=None):
        if kind == "key":
            return [_key(first)]
        if kind == "word":
            return [_key(character) for character in first]
        if kind == "paste":
            return [events.Paste(first)]
        if kind == "resize":
            size = Size(first, second)
            self._app._driver._size = size
            return [events.Resize(size, size)]
        x = int(first * (self._app.size.width - 1))
        y = int(second * (self._app.size.height - 1))
        step = 3 if kind == "drag" else 0
        return [
            event(None, max(x - step * number, 0), y, 0, 0, 1, False, False, False)
            for number, event in enumerate(MOUSE_EVENTS[kind])
        ]


def _key(name):
    if len(name) == 1:
        return events.Key(_character_to_key(name), name)
    return events.Key(name, key_to_character(name))
