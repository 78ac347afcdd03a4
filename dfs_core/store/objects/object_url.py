"""Parse the URL of a location in object storage, and find the credentials for it.

    s3://BUCKET/PREFIX?endpoint=URL    az://CONTAINER/PREFIX?account=NAME    file:///FOLDER

The URL is written to the node's settings and shown in messages, so it must never contain a secret: anything that could
be one is rejected. Credentials come from the environment or from the standard AWS credentials file.

Without credentials, obstore would request the machine's credentials from the cloud's instance metadata service. For S3
this is opt-in (`credentials=instance`), because outside a cloud any host on the network could respond. For Azure, a key
is required.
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

from dfs_core.disk.whole_files import TYPED_BYTES_MAX, FileTooLarge, read_whole
from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.util.installation import how_to_install
from dfs_core.util.typed_text import TypingMistake, check_plain_text, decode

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
# Concurrent requests; each has its own thread, so that a slow service does not delay the node's other work
CONCURRENCY = 16
CONNECT_S = 5
REQUEST_S = 30  # without receiving a byte of the response
UPLOAD_S = 120  # for one chunk of at most 8 MiB; the service responds only at the end
SLOW_S = 15  # an upload that takes longer reduces the number of concurrent uploads
RETRIES = 4
RETRY_S = 10  # no retries after this time, so that the chunk soon goes to another node


class ListedObject(NamedTuple):
    """An object in a listing."""

    name: str
    size_bytes: int
    stored_s: float  # mtime, by the service's clock


@dataclass(frozen=True, slots=True)
class ObjectUrl:
    """A parsed and validated URL of a location in object storage.

    `text` is the URL as it was given. `directory` is set only for file:// URLs.
    """

    text: str
    service: str = ""
    bucket: str = ""
    prefix: str = ""
    directory: Path | None = None
    options: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, text: str) -> ObjectUrl:
        """Parse an s3://, az:// or file:// URL.

        Raises InvalidInput if it is invalid. The message never quotes anything that could be a secret.
        """
        try:
            parts = urlsplit(text)
            bucket = parts.hostname or ""
            options = dict(parse_qsl(parts.query, keep_blank_values=True, strict_parsing=bool(parts.query)))
        except ValueError:
            raise InvalidInput(f"the object storage URL must be {FORMS}") from None
        if parts.scheme not in (*OPTIONS, "file"):
            raise InvalidInput(f"the object storage URL must be {FORMS}")
        if parts.username is not None or parts.password is not None or parts.fragment:
            hint = f"; {HINTS[parts.scheme]}" if parts.scheme in HINTS else ""
            raise InvalidInput(f"the object storage URL must not contain credentials or '#'{hint}")
        names = [name for name in unquote(parts.path).split("/") if name]
        if any(name in (".", "..") for name in names):
            raise InvalidInput("the path of the object storage URL must not contain '.' or '..'")
        if parts.scheme == "file":
            if parts.netloc or options or not names:
                raise InvalidInput(
                    "a file:// URL for object storage must look like file:///mnt/disk: three slashes, no options"
                )
            return cls(text, directory=Path("/", *names))
        if not bucket:
            raise InvalidInput(f"the object storage URL names no bucket or container; use {FORMS}")
        _check_options(parts.scheme, options)
        return cls(text, parts.scheme, bucket, "/".join(names), options=options)

    @property
    def location(self) -> str:
        """The URL without its options, in a canonical form that can be compared."""
        return f"file://{self.directory}" if self.directory else f"{self.service}://{self.bucket}/{self.prefix}"

    def check_library(self) -> None:
        """Raise ConfigError if this URL needs the obstore package and it is missing or too old."""
        if self.directory is not None:
            return
        wanted = ".".join(map(str, LIBRARY_MIN))
        try:
            installed = version("obstore")
        except PackageNotFoundError:
            how = how_to_install(f"obstore>={wanted}")
            raise ConfigError(f"object storage needs the Python package obstore: {how}") from None
        if tuple(int(part) for part in re.findall(r"\d+", installed)[:2]) < LIBRARY_MIN:
            how = how_to_install(f"obstore>={wanted}")
            raise ConfigError(
                f"object storage needs the Python package obstore {wanted} or newer, but {installed} is installed:"
                f" {how}"
            )

    def connect(self, *, silent_s: float | None = None, checksums: bool = False) -> ObjectStore:
        """Create the obstore client for this URL, without sending a request.

        `silent_s` is the read timeout. It includes the time spent sending the request, so pass None for uploads. With
        `checksums`, each upload to S3 has a checksum. Raises ConfigError if the credentials are missing or malformed.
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
        if checksums:
            options["checksum_algorithm"] = "SHA256"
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
        except (BaseError, OSError, ValueError):  # the error's text may contain a credential
            raise ConfigError(f"{self.text}: the credentials or options are malformed; {HINTS[self.service]}") from None


def service_options(url: ObjectUrl, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the obstore options for `url`, including credentials. Raises ConfigError if there are none."""
    if url.service == "az":
        return _azure_options(url, environment)
    options: dict[str, Any] = {"disable_bulk_delete": True}  # not every service supports it
    endpoint, mode = url.options.get("endpoint"), url.options.get("credentials", "given")
    if endpoint:  # set both names, since the second would win if it were set in the environment
        options |= {"endpoint": endpoint, "aws_endpoint_url_s3": endpoint}
    if "region" in url.options:
        options["region"] = url.options["region"]
    if mode == "instance":
        return options
    if mode == "none":
        return {**options, "skip_signature": True}
    found = _credentials(environment)
    if not found:
        raise ConfigError(
            f"no credentials for {url.text}: {HINTS['s3']}. Add credentials=instance to the URL to use the cloud"
            " machine's credentials, or credentials=none for a service that needs none"
        )
    return {**options, **found, "skip_signature": False}


def _azure_options(url: ObjectUrl, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the obstore options for Azure.

    The credential type is always set, so that obstore never contacts the instance metadata service.
    """
    options = {"account_name": url.options["account"]}
    if "endpoint" in url.options:
        options["endpoint"] = url.options["endpoint"]
    if key := environment.get("AZURE_STORAGE_ACCOUNT_KEY"):
        return {**options, "account_key": key, "credential_type": "access_key"}
    if token := environment.get("AZURE_STORAGE_SAS_TOKEN"):
        return {**options, "sas_key": token, "credential_type": "sas_token"}
    raise ConfigError(f"no credentials for {url.text}: {HINTS['az']}")


def _credentials(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the AWS credentials from the environment or the credentials file, or {} if there are none."""
    names = ("access_key_id", "secret_access_key", "session_token")
    found = {name: environment.get(f"AWS_{name.upper()}", "") for name in names}
    if not (found["access_key_id"] and found["secret_access_key"]):
        file, profile = _aws_file("credentials", environment), environment.get("AWS_PROFILE") or "default"
        found = {name: file.get(profile, f"aws_{name}", fallback="") for name in names}
        if not (found["access_key_id"] and found["secret_access_key"]):
            return {}
    return {name: value for name, value in found.items() if value}


def profile_setting(name: str, environment: Mapping[str, str]) -> str:
    """Return a setting of the selected AWS profile, from the credentials or config file, or "" if it is unset."""
    profile = environment.get("AWS_PROFILE") or "default"
    credentials, config = _aws_file("credentials", environment), _aws_file("config", environment)
    places = [(credentials, profile), (config, f"profile {profile}"), (config, profile)]
    return next((file.get(section, name) for file, section in places if file.has_option(section, name)), "")


def _aws_file(kind: str, environment: Mapping[str, str]) -> configparser.RawConfigParser:
    """Read AWS's "credentials" or "config" file, which may be missing. Raises ConfigError if it is malformed."""
    variable = "AWS_CONFIG_FILE" if kind == "config" else "AWS_SHARED_CREDENTIALS_FILE"
    path = environment.get(variable) or str(Path(environment.get("HOME") or "/nonexistent", ".aws", kind))
    file = configparser.RawConfigParser()
    try:
        text = decode(read_whole(path, TYPED_BYTES_MAX))
        check_plain_text(text)
        file.read_string(text)
    except FileTooLarge as error:
        raise ConfigError(f"{path} is not a valid AWS {kind} file: {error.strerror}") from None
    except OSError:
        pass
    except TypingMistake as mistake:
        raise ConfigError(f"{path} is not a valid AWS {kind} file: {mistake}") from None
    except configparser.Error as error:  # the error would quote the line, which may hold a secret
        line = getattr(error, "lineno", None) or getattr(error, "errors", [(1,)])[0][0]
        raise ConfigError(
            f"{path} is not a valid AWS {kind} file: line {line}: write each [profile] once, and below it"
            " each setting once as name = value"
        ) from None
    return file


def _check_options(service: str, options: Mapping[str, str]) -> None:
    if set(options) - set(OPTIONS[service]):  # the unknown option is not quoted: it may be a secret
        raise InvalidInput(
            f"unknown URL option: the options of {service}:// are {', '.join(OPTIONS[service])}; {HINTS[service]}"
        )
    if service == "az" and not options.get("account"):
        raise InvalidInput("an Azure URL must name its storage account: az://CONTAINER/PREFIX?account=NAME")
    if options.get("credentials", CREDENTIALS[0]) not in CREDENTIALS:
        raise InvalidInput(f"the URL option 'credentials' must be one of {', '.join(CREDENTIALS)}; {HINTS[service]}")
    if "endpoint" in options:
        endpoint = urlsplit(options["endpoint"])
        odd = endpoint.username is not None or endpoint.password is not None or endpoint.query or endpoint.fragment
        if endpoint.scheme not in ("http", "https") or not endpoint.hostname or odd:
            raise InvalidInput(
                "the URL option 'endpoint' must be https://HOST[:PORT] or http://HOST[:PORT], without credentials"
            )
