"""The address of a place in object storage, and the credentials for it.

    s3://BUCKET/PREFIX?endpoint=URL    az://CONTAINER/PREFIX?account=NAME    file:///FOLDER

An address is written to the node's settings and shown in messages, so it never contains a secret: what could be one is
refused. Credentials come from the environment or the usual file of AWS.

Without credentials, the library would ask the cloud's metadata address for those of the machine. For S3, this is done
on request only (`credentials=instance`): elsewhere, anybody on the network could answer. For Azure, a key is required.
"""

from __future__ import annotations

import configparser
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

from dfs_core.errors import ConfigError, InvalidInput

if TYPE_CHECKING:
    from obstore.store import ClientConfig, ObjectStore

FORMS = "s3://BUCKET/PREFIX, az://CONTAINER/PREFIX?account=NAME or file:///FOLDER"
OPTIONS = {"s3": ("endpoint", "region", "credentials"), "az": ("account", "endpoint")}
CREDENTIALS = ("given", "instance", "none")
HINTS = {
    "s3": "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write them to ~/.aws/credentials",
    "az": "set AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN",
}

LIBRARY_MIN = (0, 11)  # of obstore
AT_ONCE = 16  # requests; each has a thread of its own, so that a slow service does not hold up the node's other work
CONNECT_S = 5
REQUEST_S = 30  # without a byte of the answer
UPLOAD_S = 120  # for one chunk of at most 8 MiB; the service answers at its end
SLOW_S = 15  # an upload that takes longer lets fewer others run beside it
RETRIES = 4
RETRY_S = 10  # no further try after that, so that other nodes get the chunk soon


class Listed(NamedTuple):
    """An object in a listing."""

    name: str
    size_bytes: int
    stored_s: float  # by the clock of the service


@dataclass(frozen=True, slots=True)
class ObjectPlace:
    """An address, checked. `text` is the address as it was given. `folder`: None for a service."""

    text: str
    service: str = ""
    bucket: str = ""
    prefix: str = ""
    folder: Path | None = None
    options: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, text: str) -> ObjectPlace:
        """InvalidInput: it is not an address of this kind. The message does not repeat what may be a secret."""
        try:
            parts = urlsplit(text)
            bucket = parts.hostname or ""
            options = dict(parse_qsl(parts.query, keep_blank_values=True, strict_parsing=bool(parts.query)))
        except ValueError:
            raise InvalidInput(f"the address of chunks is {FORMS}; this is none of them") from None
        if parts.scheme not in (*OPTIONS, "file"):
            raise InvalidInput(f"the address of chunks is {FORMS}; this is none of them")
        if parts.username is not None or parts.password is not None or parts.fragment:
            hint = f"; {HINTS[parts.scheme]}" if parts.scheme in HINTS else ""
            raise InvalidInput(f"an address of chunks has no credentials in it and no '#'{hint}")
        names = [name for name in unquote(parts.path).split("/") if name]
        if any(name in (".", "..") for name in names):
            raise InvalidInput("an address of chunks has no '.' or '..' in it")
        if parts.scheme == "file":
            if parts.netloc or options or not names:
                raise InvalidInput("a folder is given as file:///FOLDER, with three slashes and no options")
            return cls(text, folder=Path("/", *names))
        if not bucket:
            raise InvalidInput(f"the address of chunks names no bucket or container; its form is {FORMS}")
        _check_options(parts.scheme, options)
        return cls(text, parts.scheme, bucket, "/".join(names), options=options)

    @property
    def where(self) -> str:
        """The place without its options: the same place has the same text."""
        return f"file://{self.folder}" if self.folder else f"{self.service}://{self.bucket}/{self.prefix}"

    def check_library(self) -> None:
        """ConfigError: the package that speaks to the service is not installed, or too old."""
        if self.folder is not None:
            return
        try:
            installed = version("obstore")
        except PackageNotFoundError:
            raise ConfigError("chunks in object storage need the package obstore: pip install obstore") from None
        if tuple(int(part) for part in re.findall(r"\d+", installed)[:2]) < LIBRARY_MIN:
            wanted = ".".join(map(str, LIBRARY_MIN))
            raise ConfigError(
                f"chunks in object storage need obstore {wanted} or newer, and {installed} is installed:"
                " pip install --upgrade obstore"
            )

    def connect(self, *, silent_s: float | None = None) -> ObjectStore:
        """The library's store for a service. Sends nothing yet. ConfigError: there are no credentials.

        `silent_s`: how long the service may send nothing. Sending a request counts, too, so an upload needs None.
        """
        from obstore.exceptions import BaseError
        from obstore.store import AzureStore, S3Store

        client: ClientConfig = {
            "connect_timeout": timedelta(seconds=CONNECT_S),
            "timeout": timedelta(seconds=UPLOAD_S),
            "allow_http": self.options.get("endpoint", "").startswith("http://"),
        }
        if silent_s is not None:
            client["read_timeout"] = timedelta(seconds=silent_s)
        options = service_options(self, os.environ)
        try:
            return (AzureStore if self.service == "az" else S3Store)(
                self.bucket,
                prefix=self.prefix or None,
                client_options=client,
                retry_config={
                    "max_retries": RETRIES,
                    "retry_timeout": timedelta(seconds=RETRY_S),
                    "backoff": {
                        "init_backoff": timedelta(seconds=0.1),
                        "max_backoff": timedelta(seconds=2),
                        "base": 2,
                    },
                },
                **options,
            )
        except (BaseError, OSError, ValueError):  # its text may repeat a credential
            raise ConfigError(f"{self.text}: the credentials or options are malformed; {HINTS[self.service]}") from None


def service_options(place: ObjectPlace, environment: Mapping[str, str]) -> dict[str, Any]:
    """The library's options for this place. ConfigError: there are no credentials."""
    if place.service == "az":
        return _azure_options(place, environment)
    options: dict[str, Any] = {"disable_bulk_delete": True}  # not every service has it
    endpoint, mode = place.options.get("endpoint"), place.options.get("credentials", "given")
    if endpoint:  # the second name would win if the environment had it
        options |= {"endpoint": endpoint, "aws_endpoint_url_s3": endpoint}
    if "region" in place.options:
        options["region"] = place.options["region"]
    if mode == "instance":
        return options
    if mode == "none":
        return {**options, "skip_signature": True}
    found = _credentials(environment)
    if not found:
        raise ConfigError(
            f"no credentials for {place.text}: {HINTS['s3']}. Add credentials=instance to the address to use those of"
            " the cloud machine, or credentials=none for a service that needs none"
        )
    return {**options, **found, "skip_signature": False}


def _azure_options(place: ObjectPlace, environment: Mapping[str, str]) -> dict[str, Any]:
    """The type of the credentials is always given, so that the library never asks the machine's metadata address."""
    options = {"account_name": place.options["account"]}
    if "endpoint" in place.options:
        options["endpoint"] = place.options["endpoint"]
    if key := environment.get("AZURE_STORAGE_ACCOUNT_KEY"):
        return {**options, "account_key": key, "credential_type": "access_key"}
    if token := environment.get("AZURE_STORAGE_SAS_TOKEN"):
        return {**options, "sas_key": token, "credential_type": "sas_token"}
    raise ConfigError(f"no credentials for {place.text}: {HINTS['az']}")


def _credentials(environment: Mapping[str, str]) -> dict[str, str]:
    """Empty: there are none."""
    names = ("access_key_id", "secret_access_key", "session_token")
    found = {name: environment.get(f"AWS_{name.upper()}", "") for name in names}
    if not (found["access_key_id"] and found["secret_access_key"]):
        usual = Path(environment.get("HOME") or "/nonexistent", ".aws/credentials")
        path = environment.get("AWS_SHARED_CREDENTIALS_FILE") or str(usual)
        profile = environment.get("AWS_PROFILE") or "default"
        file = configparser.RawConfigParser()
        try:
            file.read(path, encoding="utf-8")
        except (configparser.Error, UnicodeDecodeError):  # the error repeats the line
            raise ConfigError(f"{path} is not a file of AWS credentials") from None
        found = {name: file.get(profile, f"aws_{name}", fallback="") for name in names}
        if not (found["access_key_id"] and found["secret_access_key"]):
            return {}
    return {name: value for name, value in found.items() if value}


def _check_options(service: str, options: Mapping[str, str]) -> None:
    if set(options) - set(OPTIONS[service]):  # not repeated: it may be a secret
        raise InvalidInput(f"the options of {service}:// are {', '.join(OPTIONS[service])}; {HINTS[service]}")
    if service == "az" and not options.get("account"):
        raise InvalidInput("an address in Azure names its storage account: az://CONTAINER/PREFIX?account=NAME")
    if options.get("credentials", CREDENTIALS[0]) not in CREDENTIALS:
        raise InvalidInput(f"the option credentials is one of {', '.join(CREDENTIALS)}; {HINTS[service]}")
    if "endpoint" in options:
        endpoint = urlsplit(options["endpoint"])
        odd = endpoint.username is not None or endpoint.password is not None or endpoint.query or endpoint.fragment
        if endpoint.scheme not in ("http", "https") or not endpoint.hostname or odd:
            raise InvalidInput("the option endpoint is https://HOST[:PORT] or http://HOST[:PORT], without credentials")
