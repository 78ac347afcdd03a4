"""The XML of requests and responses."""

import pytest

from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.s3_xml import read, to_xml


def test_xml_documents_round_trip():
    data = to_xml("Delete", {"Quiet": True, "Object": [{"Key": 'a&b <"c">\n ä'}, {"Key": " "}], "Empty": ""})
    root = read(data, "Delete")
    assert root.get("Quiet") == "true"
    assert [each.get("Key") for each in root.all("Object")] == ['a&b <"c">\n ä', " "]
    assert [root.get(name, "none") for name in ("Empty", "Missing")] == ["", "none"]


@pytest.mark.parametrize(
    "text",
    [
        "",
        "no xml",
        "<Delete>",
        "<Other/>",
        '<?xml version="1.0" encoding="none"?><Delete/>',
        '<!DOCTYPE Delete [<!ENTITY a "aaaa">]><Delete><Object>&a;</Object></Delete>',
        "<Delete>" + "<a>" * 50 + "</a>" * 50 + "</Delete>",
        "<Delete>" + "<a/>" * 100_001 + "</Delete>",
    ],
)
def test_an_unexpected_xml_document_is_refused(text):
    with pytest.raises(S3Error) as refused:
        read(text.encode(), "Delete")
    assert refused.value.code == "MalformedXML"
