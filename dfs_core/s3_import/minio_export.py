"""Read the zip file of `mc admin cluster iam export`, in bounded memory. No error message quotes the file's content."""

from __future__ import annotations

import zipfile
import zlib
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from dfs_core.client import InvalidInput

_BYTES_MAX = 16 * 1024 * 1024  # of the zip file, and of each file in it
_NULL = msgspec.Raw(b"null")


class User(msgspec.Struct, rename="camel"):
    secret_key: str
    status: str


class Group(msgspec.Struct):
    status: str
    members: list[str] | None = None


class PolicyNames(msgspec.Struct):
    """The names of the policies that are attached to a user or group, separated by commas."""

    policy: str


class ServiceAccount(msgspec.Struct, rename="camel"):
    parent: str
    secret_key: str
    status: str
    claims: dict[str, msgspec.Raw] | None = None
    groups: list[str] | None = None
    session_policy: msgspec.Raw = _NULL
    expiration: datetime | None = None


class Export(NamedTuple):
    """The contents of an export. Each field maps names or access key ids to their entries."""

    policies: dict[str, msgspec.Raw]
    users: dict[str, User]
    groups: dict[str, Group]
    svcaccts: dict[str, ServiceAccount]
    user_mappings: dict[str, PolicyNames]
    group_mappings: dict[str, PolicyNames]
    stsuser_mappings: dict[str, PolicyNames]


_ENTRIES = (msgspec.Raw, User, Group, ServiceAccount, PolicyNames, PolicyNames, PolicyNames)


def read_export(path: Path) -> Export:
    """Read an export. Raises InvalidInput if it is none, or lacks a part, which might have held a Deny."""
    try:
        if not path.is_file() or path.stat().st_size > _BYTES_MAX:
            raise _not_an_export(path, f"it is not a regular file of at most {_BYTES_MAX >> 20} MiB")
        with zipfile.ZipFile(path) as archive:
            return Export(*(_read(path, archive, *each) for each in zip(Export._fields, _ENTRIES, strict=True)))
    except OSError as error:
        raise InvalidInput(f"cannot read {path}: {error.strerror or 'it is damaged'}") from None
    except (zipfile.BadZipFile, zlib.error, EOFError, ValueError, RuntimeError):
        raise _not_an_export(path, "it is not an intact, unencrypted zip file") from None


def _read(path: Path, archive: zipfile.ZipFile, part: str, entry: Any) -> Any:
    name = f"iam-assets/{part}.json"
    try:
        info = archive.getinfo(name)
    except KeyError:
        raise _not_an_export(path, f"it lacks {name}") from None
    if info.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):  # the others unpack without a limit
        raise _not_an_export(path, f"{name} is compressed with an unusual method")
    with archive.open(info) as file:
        data = file.read(_BYTES_MAX + 1)
    if len(data) > _BYTES_MAX:
        raise _not_an_export(path, f"{name} is larger than {_BYTES_MAX >> 20} MiB")
    try:
        return msgspec.json.decode(data, type=dict[str, entry] | None) or {}
    except (ValueError, msgspec.DecodeError, RecursionError):
        raise _not_an_export(path, f"{name} is malformed") from None


def _not_an_export(path: Path, why: str) -> InvalidInput:
    return InvalidInput(f"{path} is not an export of MinIO's users: {why}; make one with 'mc admin cluster iam export'")
