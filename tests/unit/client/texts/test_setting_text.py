"""How the values of settings are written."""

import pytest

from dfs_core.client.texts.setting_text import format_value, parse_value
from dfs_core.errors import InvalidInput
from dfs_core.model.settings import SETTINGS


def test_a_value_can_be_typed_as_it_is_displayed():
    for name, setting in SETTINGS.items():
        for value in (setting.least, setting.default, setting.most):
            assert parse_value(name, format_value(name, value)) == value


@pytest.mark.parametrize("text", ["1,5 d", "0,500", "5 weeks", "-1"])
def test_a_doubtful_duration_is_refused(text):
    with pytest.raises(InvalidInput):
        parse_value("removed_ms", text)


def test_a_speed_that_may_mean_bits_is_refused():
    assert parse_value("repair_bytes_s", "80MB/s") == 80_000_000
    with pytest.raises(InvalidInput, match="ambiguous"):
        parse_value("repair_bytes_s", "80Mb/s")
