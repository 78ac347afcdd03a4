"""Store the incidents and notices of single things in groups, which is their format since 0.15.0.

That release had one condition for some groups of things, such as the lost disks of a machine. A group is therefore one
record under the name that it had then, whose gravest thing stands for it, and whose field `things` has them all. A
record that 0.15.0 has stored lacks that field, and the coordinator splits it (`AlertRecords.split_groups`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Generic, TypeVar

import msgspec

from dfs_core.model.folder_records import TOPIC, WAITING, FolderRecord
from dfs_core.model.ids import NodeId
from dfs_core.problems.cluster_kinds import FOLDER_WAITING, LINK_BROKEN
from dfs_core.problems.health_kinds import DISK_LOST, LAGGING
from dfs_core.problems.kinds import NODE_KINDS
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.problems.alert_names import condition_name, node_of
from dfs_core.server.problems.folder_checks import kind_of_error
from dfs_core.server.records.record_store import RecordStore, Topic

V = TypeVar("V")
Stored = dict[str, Any]

_THINGS = "things"
_BY_MACHINE = (condition_name(DISK_LOST.name), condition_name(LINK_BROKEN.name))


class ReleasedNames:
    """The names under which the conditions are stored."""

    def __init__(self, context: NodeContext, store: RecordStore) -> None:
        self._context = context
        self._folders = Topic(store, TOPIC, FolderRecord)
        self._read_from: Mapping[str, FolderRecord] = {}
        self._of_folders: dict[str, str] = {}

    def of(self, name: str) -> str:
        """Return the name of the group that has the condition `name`, which for most conditions is that name."""
        topic = name.partition(" ")[0].partition("-")[0]
        node = node_of(name) if topic in NODE_KINDS or topic in _BY_MACHINE else None
        if node and (topic in _BY_MACHINE or self._context.members.layout.has_role(node, "vault")):
            return f"{topic} {node}"
        if topic == LAGGING.name:
            return topic
        return self._folder_groups().get(name, name)

    def _folder_groups(self) -> dict[str, str]:
        """Return the groups of the waiting folders. There is one for each machine, by its host name."""
        records = self._folders.all()
        if records is not self._read_from:
            self._read_from, self._of_folders = records, {}
            for record in (each for each in records.values() if each.result == WAITING):
                machine = NodeId(record.machine)
                has_namesake = any(
                    each.host == record.host and each.machine != record.machine for each in records.values()
                )
                host = f"{record.host} ({machine.short})" if has_namesake else record.host
                name = condition_name(kind_of_error(record).name, record.path, machine)
                self._of_folders[name] = condition_name(FOLDER_WAITING.name, host)
        return self._of_folders


class GroupedTopic(Generic[V]):
    """A `Topic` of values by the name of their thing. A group that is not split appears under its own name."""

    def __init__(
        self,
        topic: Topic[Stored],
        value_type: type[V],
        released_name: Callable[[str], str],
        gravity: Callable[[V], tuple[float, ...]],
    ) -> None:
        self._topic = topic
        self._value_type = value_type
        self._released_name = released_name
        self._gravity = gravity
        self._read_from: Mapping[str, Stored] = {}
        self._values: dict[str, V] = {}
        self._groups: dict[str, str] = {}  # by the name of the thing

    def all(self) -> Mapping[str, V]:
        records = self._topic.all()
        if records is not self._read_from:
            self._read_from, self._values, self._groups = records, {}, {}
            for group, record in records.items():
                for name, value in record.get(_THINGS, {group: record}).items():
                    self._values[name] = msgspec.convert(value, self._value_type)
                    self._groups[name] = group
        return self._values

    def group_of(self, name: str) -> str:
        """Return the name of the record of a thing. It stays although the thing has ended and cannot be looked up."""
        return self._groups[name] if name in self.all() else self._released_name(name)

    def note(self, values: Mapping[str, V | None]) -> None:
        """Apply `values`, where None withdraws one, and save and share them in the background."""
        groups: dict[str, dict[str, V]] = {self.group_of(name): {} for name in values}
        for name, value in {**self.all(), **values}.items():
            group = self.group_of(name)
            if value is not None and group in groups:
                groups[group][name] = value
        self._topic.note({group: self._record(group, things) for group, things in groups.items()})

    def _record(self, group: str, things: Mapping[str, V]) -> Stored | None:
        if not things:
            return None
        record: Stored = msgspec.to_builtins(max(things.values(), key=self._gravity))
        if things.keys() != {group}:
            record[_THINGS] = msgspec.to_builtins(things)
        return record
