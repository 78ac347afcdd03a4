"""The settings of one node with defaults and meanings. Cluster settings are in the catalog.

They are read from `<data dir>/node.toml`, the environment (`DFS_` and the name in capitals) and the command line; later
ones win. Unknown names are errors, so that a misspelt setting is noticed.
"""

from __future__ import annotations

import os
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Literal, get_args

from dfs_core.disk.errors import content_of
from dfs_core.disk.safe_open import read_small
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.limits import ZONE_BYTES_MAX
from dfs_core.model.ids import several
from dfs_core.model.member import check_listen, check_zone, split_host_port
from dfs_core.model.quantities import parse_duration, parse_size
from dfs_core.paths import given_path
from dfs_core.store.object_url import ObjectPlace

Mdns = Literal["auto", "on", "off"]

Switch = Literal["off", "on"]
Durability = Literal["durable", "relaxed"]

CONFIG_NAME = "node.toml"
# The settings of the last start, for the case that the file is lost. Damage may concern neighbours, so the copy is in
# another folder. Releases up to 0.7.0 have it beside the file.
CONFIG_COPY = f"identity/{CONFIG_NAME}"
OLDER_COPY_NAME = "node.toml.copy"

PORT_DEFAULT = 7420

HOLD_OFF = "off"


def setting(default: object, meaning: str) -> Any:
    """A field of NodeConfig with its meaning, which docs/make_settings.py writes to docs/settings.md."""
    factory = {"default_factory": tuple} if default == () else {"default": default}
    return field(**factory, metadata={"meaning": meaning})


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The settings of one node, checked."""

    data_dir: Path
    listen: str = setting(f"0.0.0.0:{PORT_DEFAULT}", "HOST:PORT on which other nodes are accepted; port 0: a free one")
    advertise: tuple[str, ...] = setting((), "HOST:PORT under which others reach this node; default: detected")
    bootstrap: tuple[str, ...] = setting((), "addresses of further nodes to dial")
    mdns: Mdns = setting(
        "auto", "find nodes on the local network by mDNS: 'on', 'off', or 'auto': unless it listens on loopback only"
    )
    durability: Durability = setting(
        "durable",
        "'durable': sync chunks before answering; 'relaxed': faster, but a power cut may take the last half minute",
    )
    metrics: str = setting("", "HOST:PORT of the metrics for Prometheus; a port alone: for this machine only")
    name: str = setting("", "name of this node; default: the host name. 'dfs-core rename' changes it as well")
    chunks: str = setting(
        "", "address of the node's chunks in object storage, like 's3://BUCKET/PREFIX'; set by 'init' and 'join' only"
    )
    capacity: str = setting(
        "",
        "vaults with a hold: the most that is stored here, like '2T', whatever the layout says; default: what the vault"
        " offered when it joined",
    )
    hold: str = setting(
        "",
        "vaults only: for how long chunks stay that the cluster orders to delete, like '30d'; 'off': not at all;"
        " default: as before, and 30d for a new vault",
    )
    s3: str = setting("", "HOST:PORT of an S3 endpoint that runs along with the node (gateways.md)")
    s3_domain: str = setting("", "a host name below which each bucket has its own, like 's3.example.org'")
    s3_certificate: str = setting("", "its certificate and private key, in one PEM file; needed except on loopback")
    map_port: Switch = setting("off", "'on': have the home's router forward the port (UPnP), so that others get in")
    s3_events: str = setting("", "URL of a webhook that the S3 endpoint tells of each change (gateways.md)")

    def __post_init__(self) -> None:
        object.__setattr__(self, "data_dir", given_path(self.data_dir))
        for name in ("advertise", "bootstrap"):
            object.__setattr__(self, name, tuple(several(getattr(self, name), str)))
        check_listen(self.listen)
        if self.metrics:
            check_listen(self.metrics if ":" in self.metrics else f"localhost:{self.metrics}")
        if self.s3:
            check_listen(self.s3)
        if self.s3_events and not self.s3_events.startswith(("http://", "https://")):
            raise InvalidInput("s3_events is the URL of a webhook, like https://HOST/PATH")
        for address in (*self.advertise, *self.bootstrap):
            split_host_port(address)
        if self.chunks:
            ObjectPlace.parse(self.chunks)
        _ = self.hold_s, self.capacity_bytes
        if self.durability not in get_args(Durability):
            raise InvalidInput(f"durability is 'durable' or 'relaxed', not {self.durability!r}")
        if self.map_port not in get_args(Switch):
            raise InvalidInput(f"map_port is 'on' or 'off', not {self.map_port!r}")
        if self.mdns not in get_args(Mdns):
            raise InvalidInput(f"mdns is 'auto', 'on' or 'off', not {self.mdns!r}")
        try:
            check_zone(self.name)  # names and zones follow the same rules
        except InvalidInput:
            raise InvalidInput(
                f"a name has at most {ZONE_BYTES_MAX} bytes of printable text, not {self.name!r}"
            ) from None

    @property
    def capacity_bytes(self) -> int | None:
        """`capacity` in bytes; None: not given. InvalidInput."""
        return parse_size(self.capacity) if self.capacity else None

    @property
    def hold_s(self) -> float | None:
        """`hold` in seconds; None: not given. InvalidInput."""
        if not self.hold:
            return None
        return 0.0 if self.hold == HOLD_OFF else parse_duration(self.hold)

    @classmethod
    def load(cls, data_dir: Path | str, overrides: Mapping[str, object] | None = None) -> NodeConfig:
        """Read node.toml (if it exists), the environment, then `overrides` (without None values).

        ConfigError names the source and the setting.
        """
        known = {item.name for item in fields(cls)} - {"data_dir"}
        values: dict[str, tuple[object, str]] = {}
        data_dir = given_path(data_dir)
        path = data_dir / CONFIG_NAME
        for name, value in _read(path).items():
            values[name] = (value, str(path))
        for name in known:
            text = os.environ.get(f"DFS_{name.upper()}")
            if text is not None:
                values[name] = (text, f"the environment variable DFS_{name.upper()}")
        for name, value in (overrides or {}).items():
            if value not in (None, ()):
                values[name] = (value, f"--{name.replace('_', '-')}")
        checked: dict[str, object] = {}
        for name, (value, place) in values.items():
            if name not in known:
                raise ConfigError(f"{place}: unknown setting {name!r}; the settings are {', '.join(sorted(known))}")
            checked[name] = _typed(name, value, place)
        try:
            return cls(data_dir=data_dir, **checked)  # type: ignore[arg-type]
        except InvalidInput:
            for name, (_, place) in values.items():
                _check_alone(name, checked[name], place)
            raise


def render_config(values: Mapping[str, object]) -> str:
    """The text of node.toml for these settings (text or lists of text)."""
    lines = ["# Settings of this node (settings.md of the documentation). Command line options override this file."]
    for name, value in values.items():
        items = list(value) if isinstance(value, tuple | list) else value
        lines.append(f"{name} = {_toml(items)}")
    return "\n".join(lines) + "\n"


def merged_config(data_dir: Path, values: Mapping[str, object]) -> str:
    """The text of node.toml with `values` and the other settings of the existing file."""
    return render_config({**_read(data_dir / CONFIG_NAME), **values})


def _toml(value: object) -> str:
    if isinstance(value, list):
        return "[" + ", ".join(_toml(item) for item in value) + "]"
    if isinstance(value, str):
        return '"' + value.replace("\\", "\\\\").replace('"', '\\"') + '"'
    return str(value)


def lost_config(data_dir: Path) -> bytes | None:
    """The content of node.toml at the last start, if it is missing, damaged, blank or cut off now. Otherwise None.

    ConfigError: this user may not read the file.
    """
    content, before = configs_in(data_dir)
    cut_off = content != before and before.startswith(content) and not content.endswith(b"\n")
    return before if before and (cut_off or not content.strip(b"\0 \t\r\n")) else None


def configs_in(data_dir: Path) -> tuple[bytes, bytes]:
    """The contents of node.toml and its copy. A missing or damaged one counts as empty. ConfigError."""
    path = data_dir / CONFIG_NAME
    content = before = b""
    try:
        with suppress(FileNotFoundError, NotADirectoryError):
            content = _without_hole(content_of(path))
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror or error}") from error
    for name in (CONFIG_COPY, OLDER_COPY_NAME):
        with suppress(OSError):
            before = before or _without_hole(content_of(data_dir / name))
    return content, before


def _without_hole(text: bytes) -> bytes:
    """Without the zeros behind the text that a wrong size adds."""
    return text.rstrip(b"\0") or text


def _read(path: Path) -> dict[str, object]:
    try:
        data = lost_config(path.parent) or _without_hole(read_small(path))
        return tomllib.loads(data.decode("utf-8-sig"))  # skips the byte order mark of some editors
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror or error}") from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        why = str(error).replace("Cannot overwrite a value", "a setting stands there twice: delete one of its lines")
        raise ConfigError(f"{path}: {why}") from error


def _typed(name: str, value: object, place: str) -> object:
    if name in ("advertise", "bootstrap"):
        items = value.split(",") if isinstance(value, str) else value
        if isinstance(items, list | tuple) and all(isinstance(item, str) for item in items):
            return tuple(item.strip() for item in items if item.strip())
        raise ConfigError(f"{place}: {name} is a list of HOST:PORT")
    if not isinstance(value, str):
        raise ConfigError(f"{place}: {name} is text, not {value!r}")
    return value


def _check_alone(name: str, value: object, place: str) -> None:
    """ConfigError with its source if this value is the invalid one."""
    try:
        NodeConfig(Path("/"), **{name: value})  # type: ignore[arg-type]
    except InvalidInput as error:
        raise ConfigError(f"{place}: {error}") from error


IDENTITY_NAME = "node.pem"  # in identity/

OBJECTS_NAME = "objects.sqlite"  # the index of chunks in object storage

SECRETS_NAME = "cluster"  # in secrets/

MEMBERS_NAME = "members"  # in state.sqlite: the newest member list, used until the catalog has a newer one
