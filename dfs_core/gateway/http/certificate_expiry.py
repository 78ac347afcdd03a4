"""Decide whether clients refuse a gateway's certificate because of its dates, or soon will."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from cryptography import x509

from dfs_core.disk.whole_files import read_whole
from dfs_core.problems.advice import RENEW_CERTIFICATE, REPLACE_AUTHORITY
from dfs_core.problems.node_kinds import GATEWAY_CERTIFICATE
from dfs_core.problems.problem import ERROR, WARNING, Problem
from dfs_core.tls.certificate_authority import RENEWAL_MARGIN, Authority

NOTICE = timedelta(days=14)
# ACME clients renew when a third of the lifetime is left, which for a short-lived certificate is less than NOTICE.
NOTICE_SHARE_MAX = 0.25


class Validity(NamedTuple):
    """The time in which clients accept one certificate. `name` says which it is, and `remedy` how to get another."""

    name: str
    start: datetime
    end: datetime
    remedy: str
    is_self_signed: bool = False  # then no ACME client renews it

    @property
    def notice(self) -> timedelta:
        """How long before its end the certificate becomes a problem."""
        return NOTICE if self.is_self_signed else min(NOTICE, NOTICE_SHARE_MAX * (self.end - self.start))


def generated_validities(authority: Authority) -> list[Validity]:
    """Return how long the server's certificate is valid, and how long the gateway will use `authority`."""
    server, signer, directory = authority.server_certificate(), authority.signer, authority.directory
    renew = f"make {directory} writable for the gateway, which then renews it"
    replace = f"delete {directory}, restart the gateway, and install the new authority on each device"
    retired = signer.not_valid_after_utc - RENEWAL_MARGIN
    return [
        Validity("its certificate", server.not_valid_before_utc, server.not_valid_after_utc, renew),
        Validity("its certificate authority", signer.not_valid_before_utc, retired, replace),
    ]


def shared_validities(server: x509.Certificate, signer: x509.Certificate) -> list[Validity]:
    """Return how long a certificate of the shared address is valid. The last one ends with its authority."""
    end = min(server.not_valid_after_utc, signer.not_valid_after_utc)
    return [Validity("its certificate for the shared address", server.not_valid_before_utc, end, REPLACE_AUTHORITY())]


def validities_in(file: Path) -> list[Validity]:
    """Return the validity of the owner's certificate, and of its chain. Does blocking I/O.

    Like a client, this ignores a certificate that signs none of the others, or that has a newer twin in the file.
    Returns nothing if the file cannot be parsed, although OpenSSL may accept it.
    """
    try:
        leaf, *others = x509.load_pem_x509_certificates(read_whole(file))
        issuers = {each.subject: each for each in sorted(others, key=lambda each: each.not_valid_after_utc)}
        chain = [leaf]
        while chain[-1].issuer != chain[-1].subject and chain[-1].issuer in issuers:
            chain.append(issuers.pop(chain[-1].issuer))
    except (OSError, ValueError, x509.InvalidVersion):
        return []
    names = ["its certificate", *["a certificate of its chain"] * (len(chain) - 1)]
    remedy = RENEW_CERTIFICATE(file=file.absolute())
    return [
        Validity(name, each.not_valid_before_utc, each.not_valid_after_utc, remedy, each.issuer == each.subject)
        for name, each in zip(names, chain, strict=True)
    ]


def expiry_problems(validities: Iterable[Validity], now: datetime) -> list[Problem]:
    """Return the most urgent problem of these certificates, if they have one."""
    by_end = sorted(validities, key=lambda each: each.end)
    for each in by_end:
        if now >= each.end:
            return [_problem(each, f"expired on {_date(each.end)}, so clients refuse it", ERROR)]
        if now < each.start:
            early = each._replace(remedy=f"check the clock of that machine; if it is right, {each.remedy}")
            return [_problem(early, f"is not valid before {_date(each.start)}", ERROR)]
    for each in by_end:
        if each.end - now <= each.notice:
            return [_problem(each, f"expires on {_date(each.end)}", WARNING)]
    return []


def _problem(validity: Validity, state: str, severity: str) -> Problem:
    return GATEWAY_CERTIFICATE(f"{validity.name} {state}", validity.remedy, severity=severity)


def _date(moment: datetime) -> str:
    return f"{moment:%Y-%m-%d %H:%M} UTC"
