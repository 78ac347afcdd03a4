"""The XML of WebDAV: parse request bodies within fixed limits, and describe files, folders and locks.

File names appear only percent-encoded. XML from clients is stored and returned only as this module has serialized it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import NamedTuple
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import PROPERTIES, Item
from dfs_core.gateway.drive.locks import LOCK_S, Lock
from dfs_core.gateway.drive.paths import url_of
from dfs_core.gateway.drive.responses import http_date, media_type
from dfs_core.gateway.s3 import s3_xml
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.metadata import etag_of

BYTES_MAX = 16 * 1024  # small, because a parser repeats a long namespace in each name that uses it
PROPERTIES_BYTES_MAX = 8 * 1024  # of one file, and of the names in one request
_OWNER_BYTES_MAX = 1024
DAV = "{DAV:}"
_DECLARATION = '<?xml version="1.0" encoding="utf-8"?>\n'
OPEN, CLOSE = f'{_DECLARATION}<D:multistatus xmlns:D="DAV:">', "</D:multistatus>"
_WRITE = "<D:locktype><D:write/></D:locktype>"
_SUPPORTED_LOCKS = "".join(
    f"<D:lockentry><D:lockscope><D:{scope}/></D:lockscope>{_WRITE}</D:lockentry>" for scope in ("exclusive", "shared")
)


class PropertyQuery(NamedTuple):
    """The body of a PROPFIND. `named` maps each requested tag to its empty element, and is empty for all properties."""

    named: dict[str, str]
    only_names: bool = False


def _parse(data: bytes, root: str) -> Element:
    try:
        s3_xml.read(data, root)  # refuses DTDs and deep nesting, but drops the namespaces
        return ElementTree.fromstring(data)
    except (S3Error, ElementTree.ParseError):
        raise DriveError(400, f"The body must be a {root} in XML, without a DTD or deep nesting.") from None


def _limited(nodes: list[Element]) -> list[Element]:
    if sum(len(node.tag) for node in nodes) > PROPERTIES_BYTES_MAX:
        raise DriveError(413, "The request names too many properties.")
    return nodes


def read_propfind(data: bytes) -> PropertyQuery:
    if not data:
        return PropertyQuery({})
    root = _parse(data, "propfind")
    named = {node.tag: empty_element(node.tag) for node in _limited(root.findall(f"{DAV}prop/*"))}
    return PropertyQuery(named, root.find(f"{DAV}propname") is not None)


def read_proppatch(data: bytes) -> list[tuple[Element, bool]]:
    """Return each property of a PROPPATCH in order, and whether it is set or else removed."""
    steps = [step for step in _parse(data, "propertyupdate") if step.tag in (f"{DAV}set", f"{DAV}remove")]
    changes = [(node, step.tag == f"{DAV}set") for step in steps for node in step.iterfind(f"{DAV}prop/*")]
    if not _limited([node for node, _ in changes]):
        raise DriveError(400, "The request names no property.")
    return changes


def read_lockinfo(data: bytes) -> tuple[bool, str]:
    """Return whether a LOCK asks for a shared lock, and the XML of its owner."""
    root = _parse(data, "lockinfo")
    owner = "" if (node := root.find(f"{DAV}owner")) is None else serialized(node)
    if len(owner) > _OWNER_BYTES_MAX:
        raise DriveError(413, "The lock's element DAV:owner is too long.")
    return root.find(f"{DAV}lockscope/{DAV}shared") is not None, owner


def serialized(node: Element) -> str:
    node.tail = None
    return ElementTree.tostring(node, encoding="unicode")


def empty_element(tag: str) -> str:
    return serialized(Element(tag))


def custom_properties(item: Item) -> dict[str, str]:
    """Return the XML of the properties that clients have set, by tag. Other programs can store any attribute."""
    if item.entry is None or PROPERTIES not in item.entry.attributes:
        return {}
    try:
        nodes = _parse(f"<prop>{item.entry.attributes[PROPERTIES]}</prop>".encode(), "prop")
    except DriveError:
        return {}
    return {node.tag: serialized(node) for node in nodes if not node.tag.startswith(DAV)}


def live_properties(item: Item, locks: Iterable[Lock], more: Mapping[str, object]) -> dict[str, str]:
    """Return the XML of the properties that the server maintains, by tag. `more` has further values by name."""
    values = {"supportedlock": _SUPPORTED_LOCKS, "lockdiscovery": "".join(map(_active_lock, locks)), **more}
    values["resourcetype"] = "" if item.entry else "<D:collection/>"
    if entry := item.entry:
        values["getcontentlength"] = entry.size
        if not item.is_unfilled:
            values["getetag"] = s3_xml.text(etag_of(entry))
        values["getlastmodified"], values["getcontenttype"] = http_date(entry.mtime_ns), media_type(item.path)
    return {DAV + name: f"<D:{name}>{value}</D:{name}>" for name, value in values.items()}


def _active_lock(lock: Lock) -> str:
    return (
        f"<D:activelock>{_WRITE}<D:lockscope><D:{'shared' if lock.is_shared else 'exclusive'}/></D:lockscope>"
        f"<D:depth>{'infinity' if lock.is_deep else 0}</D:depth>{lock.owner_xml}"
        f"<D:timeout>Second-{LOCK_S}</D:timeout><D:locktoken><D:href>{lock.token}</D:href></D:locktoken>"
        f"<D:lockroot><D:href>{url_of(lock.path)}</D:href></D:lockroot></D:activelock>"
    )


def lock_document(lock: Lock) -> str:
    return f'{_DECLARATION}<D:prop xmlns:D="DAV:"><D:lockdiscovery>{_active_lock(lock)}</D:lockdiscovery></D:prop>'


def no_room_document(text: str, *, is_quota: bool) -> str:
    """Return the body of a 507: the condition that failed (RFC 4331, section 6), and the text, which rclone shows."""
    condition = "quota-not-exceeded" if is_quota else "sufficient-disk-space"
    return f'<D:error xmlns:D="DAV:"><D:{condition}/><message xmlns="urn:dfs">{s3_xml.text(text)}</message></D:error>'


def description(item: Item, known: Mapping[str, str], query: PropertyQuery) -> str:
    """Return the part of a PROPFIND's response for one item, whose properties are `known`."""
    if not query.named:
        return response(item, {200: [*(map(empty_element, known) if query.only_names else known.values())]})
    missing = [element for tag, element in query.named.items() if tag not in known]
    return response(item, {200: [known[tag] for tag in query.named if tag in known], 404: missing})


def response(item: Item, by_status: Mapping[int, list[str]]) -> str:
    groups = "".join(
        f"<D:propstat><D:prop>{''.join(elements)}</D:prop>"
        f"<D:status>HTTP/1.1 {status} {HTTPStatus(status).phrase}</D:status></D:propstat>"
        for status, elements in by_status.items()
        if elements
    )
    return f"<D:response><D:href>{url_of(item.path, is_folder=not item.entry)}</D:href>{groups}</D:response>"
