"""Write S3's XML documents from nested values, and parse them with size and depth limits and without DTDs."""

from __future__ import annotations

import re
from typing import TypeAlias
from xml.parsers import expat

from dfs_core.gateway.s3.errors import S3Error

NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"
BYTES_MAX = 4 * 1024 * 1024
_DEPTH_MAX = 8
_ELEMENTS_MAX = 100_000
_SPECIAL = re.compile(r"[&<>\"\x00-\x1f\x7f]")
_FORBIDDEN = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")  # in XML 1.0, even as a reference
_ENTITIES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;"}

Value: TypeAlias = "str | int | bool | dict[str, Value] | list[Value]"


def to_xml(name: str, value: dict[str, Value], namespace: str = NAMESPACE) -> bytes:
    """Serialise `value` as an XML document with the root element `name`.

    A list repeats its element once for each item. Empty elements are written too. The items of a list named "" are
    written without an element around them, so that elements with different names can alternate.
    """
    space = f' xmlns="{namespace}"' if namespace else ""
    text = f'<?xml version="1.0" encoding="UTF-8"?>\n<{name}{space}>{_content(value)}</{name}>'
    return text.encode("utf-8", "replace")


class RawXml(str):
    """A string that is already XML, and is inserted as an element's content without escaping.

    Listings use it to write their thousands of entries in a fifth of the time.
    """

    __slots__ = ()


def text(value: str) -> str:
    """Escape `value` for use as XML text."""
    if value.isalnum():  # fast path for ETags and storage classes, of which a listing has thousands
        return value
    return _SPECIAL.sub(lambda found: _ENTITIES.get(found[0]) or f"&#{ord(found[0])};", value)


def can_carry(value: str) -> bool:
    """Return whether a client's XML parser accepts a document that contains `value`."""
    return not _FORBIDDEN.search(value)


def _content(value: Value) -> str:
    if isinstance(value, dict):
        parts: list[str] = []
        for name, inner in value.items():
            items = inner if isinstance(inner, list) else (inner,)
            parts += [f"<{name}>{_content(one)}</{name}>" for one in items] if name else map(_content, items)
        return "".join(parts)
    if isinstance(value, str):
        return value if isinstance(value, RawXml) else text(value)
    return str(value).lower()  # a number, true or false


class Element:
    """A parsed XML element. Its `name` does not include the namespace."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.text = ""
        self.children: list[Element] = []

    def all(self, name: str) -> list[Element]:
        return [each for each in self.children if each.name == name]

    def get(self, name: str, default: str = "") -> str:
        """Return the text of the first child element called `name`, or `default` if there is none."""
        return next((each.text for each in self.children if each.name == name), default)


def element_to_xml(element: Element) -> str:
    """Serialise a parsed, and possibly modified, element as XML. Only the outermost element declares the namespace."""
    space = f' xmlns="{NAMESPACE}"'
    return f"<{element.name}{space}>{_inside(element)}</{element.name}>"


def _inside(element: Element) -> str:
    if not element.children:
        return _content(element.text)
    return "".join(f"<{each.name}>{_inside(each)}</{each.name}>" for each in element.children)


class _Reader:
    def __init__(self) -> None:
        self.open = [Element("")]
        self._count = 0

    def refuse(self, *_: object) -> None:
        raise S3Error("MalformedXML", "The XML you provided may not have a document type")

    def start(self, name: str, _: dict[str, str]) -> None:
        self._count += 1
        if len(self.open) > _DEPTH_MAX or self._count > _ELEMENTS_MAX:
            raise S3Error("MalformedXML", "The XML you provided has too many elements")
        element = Element(name.rpartition(" ")[2])
        self.open[-1].children.append(element)
        self.open.append(element)

    def end(self, _: str) -> None:
        element = self.open.pop()
        if element.children:
            element.text = element.text.strip()

    def text(self, data: str) -> None:
        self.open[-1].text += data


def read(data: bytes, name: str) -> Element:
    """Parse an XML document and return its root element.

    Raises S3Error (MalformedXML) if it is malformed, has a DTD, exceeds the limits, or its root is not called `name`.
    """
    reader = _Reader()
    parser = expat.ParserCreate(namespace_separator=" ")
    parser.buffer_text = True
    parser.StartDoctypeDeclHandler = reader.refuse
    parser.StartElementHandler, parser.EndElementHandler = reader.start, reader.end
    parser.CharacterDataHandler = reader.text
    try:
        parser.Parse(data, True)
    except (expat.ExpatError, LookupError, ValueError) as error:  # the last two are for a declared encoding
        raise S3Error("MalformedXML", f"The XML you provided was not well-formed: {error}") from None
    (root,) = reader.open[0].children
    if root.name != name:
        raise S3Error("MalformedXML", f"The XML you provided must be a {name}")
    return root
