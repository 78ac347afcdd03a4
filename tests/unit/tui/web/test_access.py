"""Access control of the web dashboard."""

import pytest

from dfs_tui.web.access import (
    PASSWORD_LENGTH_MIN,
    WRONG_PASSWORDS_MAX,
    AccessControl,
    ListenAddress,
    TokenCheck,
    parse_address,
)

HERE = ListenAddress("127.0.0.1", 7480)
PASSWORD = "correct horse battery"


def token_of(access: AccessControl) -> str:
    return access.link.partition("token=")[2]


@pytest.mark.parametrize(
    ("text", "where"),
    [
        ("", HERE),
        ("8080", ListenAddress("127.0.0.1", 8080)),
        (":8080", ListenAddress("127.0.0.1", 8080)),
        ("localhost", ListenAddress("localhost", 7480)),
        ("0.0.0.0:80", ListenAddress("0.0.0.0", 80)),
        ("nas.lan:9000", ListenAddress("nas.lan", 9000)),
        ("[::1]:9000", ListenAddress("::1", 9000)),
        ("::1", ListenAddress("::1", 7480)),
    ],
)
def test_host_or_port_of_an_address_can_be_omitted(text, where):
    assert parse_address(text, 7480) == where


@pytest.mark.parametrize("text", ["localhost:http", "127.0.0.1:99999", "[::1]:x"])
def test_an_invalid_port_is_refused(text):
    with pytest.raises(ValueError, match="is not a port"):
        parse_address(text, 7480)


def test_a_login_link_works_once_and_until_there_is_a_new_one_and_a_wrong_token_does_not_use_it_up():
    access = AccessControl(HERE)
    before = token_of(access)
    access.new_token()
    for wrong in (before, "", "x", "é"):
        assert access.enter(wrong, None) is TokenCheck.REFUSED
    token = token_of(access)
    assert access.enter(token, None) is TokenCheck.ADMITTED
    for used in (token, ""):
        assert access.enter(used, None) is TokenCheck.REFUSED


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "192.168.1.5", "nas.lan"])
@pytest.mark.parametrize("password", ["", "x" * (PASSWORD_LENGTH_MIN - 1)])
def test_an_address_that_others_can_reach_needs_a_password(host, password):
    with pytest.raises(ValueError, match="a password of at least"):
        AccessControl(ListenAddress(host, 7480), password)


def test_on_such_an_address_both_link_and_password_are_needed_and_wrong_ones_use_up_the_link():
    access = AccessControl(ListenAddress("0.0.0.0", 7480), PASSWORD)
    token = token_of(access)
    assert access.enter(token, None) is TokenCheck.PASSWORD_WANTED
    assert access.enter("guess", PASSWORD) is TokenCheck.REFUSED
    assert access.enter(token, "wrong") is TokenCheck.PASSWORD_WRONG
    assert access.enter(token, PASSWORD) is TokenCheck.ADMITTED
    access.new_token()
    token = token_of(access)
    answers = [access.enter(token, f"guess {number}") for number in range(WRONG_PASSWORDS_MAX)]
    assert answers[-1] is TokenCheck.REFUSED
    assert access.enter(token, PASSWORD) is TokenCheck.REFUSED


def test_only_issued_cookies_are_accepted():
    access = AccessControl(HERE)
    cookie = access.new_cookie()
    assert access.is_valid_cookie(cookie)
    assert not access.is_valid_cookie(cookie + "x")
    assert not access.is_valid_cookie("")
    assert not access.is_valid_cookie(None)
    assert not AccessControl(HERE).is_valid_cookie(cookie)


@pytest.mark.parametrize(
    ("host", "known"),
    [
        ("127.0.0.1:7480", True),
        ("localhost:7480", True),
        ("[::1]:7480", True),
        ("evil.example:7480", False),
        ("127.0.0.1.evil.example:7480", False),
        ("localhost.evil.example:7480", False),
        ("127.0.0.1:7481", False),
        ("127.0.0.1", False),
        ("", False),
        (None, False),
        ("[::1", False),
    ],
)
def test_a_foreign_host_name_that_resolves_here_is_refused(host, known):
    assert AccessControl(HERE).is_valid_host(host) == known


def test_served_on_all_addresses_any_ip_address_but_no_name_is_accepted():
    access = AccessControl(ListenAddress("0.0.0.0", 7480), PASSWORD)
    assert access.is_valid_host("192.168.1.5:7480")
    assert not access.is_valid_host("evil.example:7480")
    assert access.link.startswith("http://127.0.0.1:7480/"), "0.0.0.0 is no address to open"
    assert AccessControl(ListenAddress("nas.lan", 7480), PASSWORD).is_valid_host("nas.lan:7480")


@pytest.mark.parametrize(
    ("origin", "own"),
    [
        ("http://127.0.0.1:7480", True),
        ("https://127.0.0.1:7480", True),
        ("http://localhost:7480", False),
        ("http://127.0.0.1:9999", False),
        ("http://evil.example", False),
        ("null", False),
        ("", False),
        (None, False),
        ("file://127.0.0.1:7480", False),
    ],
)
def test_only_a_page_of_the_same_origin_is_accepted(origin, own):
    assert AccessControl(HERE).is_same_origin(origin, "127.0.0.1:7480") == own


def test_the_repr_of_the_access_control_has_no_secret():
    access = AccessControl(ListenAddress("0.0.0.0", 7480), PASSWORD)
    for secret in (PASSWORD, token_of(access), access.secret_path):
        assert secret not in repr(access)
