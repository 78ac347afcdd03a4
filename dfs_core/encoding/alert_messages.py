"""Messages about alerts: the configured receivers, and the alerts that were sent."""

from __future__ import annotations

import msgspec

from dfs_core.encoding.message_base import CLIENTS, FULL, LOCAL, ClientRequest, Done, Message

MUTE_S_MAX = 366 * 86_400
MUTE_RANGE = "a mute must last between a second and a year"


class Receiver(Message, frozen=True, tag="alert_receiver"):
    """A destination for alerts: a webhook, an ntfy topic, a mail command or a heartbeat.

    When two nodes have different records of a receiver, the one with the higher `changed` wins. All full nodes know the
    address of a webhook or an ntfy topic. A command is known only to `node`; the other nodes know just that it exists.
    """

    id: str
    kind: str  # webhook | ntfy | mail | heartbeat
    shown: str  # its address without secrets
    address: str = ""
    node: bytes = b""
    changed: int = 0
    removed: bool = False


class Known(msgspec.Struct, frozen=True):
    """A problem that the receivers know of, because an alert has reported it. The class's name is part of the protocol.

    `level` is the severity that was reported. The field `over` holds the text to send when the problem ends.
    """

    level: int
    over: str


class AlertSent(msgspec.Struct, frozen=True):
    """An alert that `node` has sent.

    `told` lists, by name, all problems that have been reported and are still open after this alert.
    """

    number: int
    node: bytes
    at_ms: int  # by the clock of that node
    text: str  # a line for each problem
    is_good: bool = False
    told: dict[str, Known] = {}

    @property
    def line(self) -> str:
        """The alert as a single line for an event log."""
        return f"alert sent: {'; '.join(self.text.splitlines())}"


class AlertMute(Message, frozen=True, tag="alert_mute"):
    """A kind of problem whose alerts are muted until the Unix time `until_ms`, unless it gets worse."""

    kind: str
    until_ms: int


class AlertBook(Message, frozen=True, tag="alert_book"):
    """The receivers, including removed ones, and the most recent alerts that 0.14.0 has stored.

    Nodes compare its checksum, so a new field would keep two releases from ever agreeing.
    """

    receivers: list[Receiver] = msgspec.field(default_factory=list)
    sent: list[AlertSent] = msgspec.field(default_factory=list)


class MergeAlerts(Message, frozen=True, tag="merge_alerts"):
    """A request to merge `book` into the receiving node's alert state. The response is the merged state."""

    book: AlertBook
    reply = AlertBook
    senders = FULL


class AlertsListed(Message, frozen=True, tag="alerts_listed"):
    """The alert receivers, without their secret addresses, the most recent alerts, newest last, and the mutes.

    `delivered_to` has, for each item of `sent`, the ids of the receivers that have got it.
    """

    receivers: list[Receiver]
    sent: list[AlertSent]
    muted: list[AlertMute] = msgspec.field(default_factory=list)
    delivered_to: list[list[str]] = msgspec.field(default_factory=list)


class ListAlerts(Message, frozen=True, tag="list_alerts"):
    """A request for the alert receivers and the most recent alerts."""

    reply = AlertsListed
    senders = CLIENTS
    right = "read"


class AddAlert(Message, frozen=True, tag="add_alert"):
    """A request to add an alert receiver. `address` is a URL, an ntfy topic, or a mail address or command."""

    kind: str
    address: str
    reply = Receiver
    senders = LOCAL


class RemoveAlert(Message, frozen=True, tag="remove_alert"):
    """A request to remove an alert receiver."""

    id: str
    reply = Done
    senders = LOCAL


class AlertTried(msgspec.Struct, frozen=True):
    """The result of sending a test alert to one receiver. `error` is empty if any node has delivered it.

    `nodes` has the result of each node that has tried, by its name: an error message, or "".
    """

    id: str
    kind: str
    shown: str
    error: str = ""
    nodes: dict[str, str] = {}


class AlertsTried(Message, frozen=True, tag="alerts_tried"):
    """The response to TryAlerts: the result for each receiver."""

    tried: list[AlertTried]


class TryAlerts(Message, frozen=True, tag="try_alerts"):
    """A request to send a test alert to one receiver, or to all receivers if `id` is empty."""

    id: str = ""
    reply = AlertsTried
    senders = LOCAL


class DeliveryEnded(Message, frozen=True, tag="delivery_ended"):
    """The response to DeliverAlert. `error` is empty if the receiver has accepted the alert."""

    error: str = ""


class DeliverAlert(Message, frozen=True, tag="deliver_alert"):
    """A request that a full node send `text` to the receiver `id` now, once. It carries no address and no command."""

    id: str
    text: str
    is_good: bool
    reply = DeliveryEnded
    senders = FULL


class MuteAlerts(ClientRequest, frozen=True, tag="mute_alerts"):
    """A request to send no alert about the current problems of `kind` for `for_ms`, unless they get worse."""

    kind: str
    for_ms: int
    reply = AlertMute


class UnmuteAlerts(ClientRequest, frozen=True, tag="unmute_alerts"):
    """A request to end the mute of `kind`."""

    kind: str
    reply = Done
