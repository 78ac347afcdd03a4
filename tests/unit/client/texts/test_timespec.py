"""Parsing the points in time that users type."""

import time
from datetime import datetime, timedelta

import pytest

from dfs_core.client import InvalidInput, parse_moment


@pytest.fixture(autouse=True)
def berlin(monkeypatch):
    """A time zone with summer time, spelled out because a system may lack the database of zones."""
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("2025-12-01 18:00:00", "2025-12-01T17:00:00+00:00"),
        ("2025-07-01 18:00", "2025-07-01T16:00:00+00:00"),
        ("2025-12-01", "2025-11-30T23:00:00+00:00"),
        ("2025-12-01T18:00:00.5Z", "2025-12-01T18:00:00.500000+00:00"),
    ],
)
def test_a_date_is_local_unless_it_names_a_zone(text, utc):
    assert parse_moment(text) == datetime.fromisoformat(utc)


@pytest.mark.parametrize(("text", "hours"), [("3h", 3), ("2d", 48), ("1w", 168), ("1d12h", 36)])
def test_a_duration_is_counted_back_from_now(text, hours):
    moment = parse_moment(text)
    assert moment <= datetime.now().astimezone() - timedelta(hours=hours) <= moment + timedelta(minutes=1)


@pytest.mark.parametrize("text", ["", "yesterday", "2025-13-01", "18:00", "0d", "99999999999999w", "-1d"])
def test_invalid_and_future_times_are_refused(text):
    with pytest.raises(InvalidInput, match="2d for two days ago"):
        parse_moment(text)
    with pytest.raises(InvalidInput, match="in the future"):
        parse_moment("9000-01-01")
