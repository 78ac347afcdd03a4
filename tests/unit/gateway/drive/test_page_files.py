"""A browser that keeps the page's files still sees an upgrade at once, and gets listings compressed."""

import re
import shutil
from importlib import resources
from unittest.mock import patch

import pytest

from dfs_core.gateway.drive import page_files, responses
from dfs_core.gateway.drive.page_script import join_modules
from tests.support.drive import Visitor, new_link, serving

PAGE = resources.files("dfs_core.gateway.drive") / "page"


async def named_files(browser):
    """Return the paths of the files that the page's document names."""
    document = await browser("GET", "")
    assert "no-cache" in document.headers["cache-control"]
    return {path.rpartition("/")[2]: path for path in re.findall(r'"/(\.page/[^"]+)"', document.body.decode())}


async def test_a_browser_may_keep_the_files_that_the_document_names(visitor):
    browser = visitor()
    files = await named_files(browser)
    assert files.keys() == {file.name for file in PAGE.iterdir() if file.suffix in (".css", ".svg")} | {"joined.js"}
    for name, path in files.items():
        answer = await browser("GET", path)
        assert name == "joined.js" or answer.body == (PAGE / name).read_bytes()
        assert "immutable" in answer.headers["cache-control"]


@pytest.mark.parametrize("name", ["missing", "changing"])
def test_an_import_that_the_joined_script_would_get_wrong_is_refused(name):
    sources = {"main.js": f'import {{ {name} }} from "./other.js";', "other.js": "export let changing = 1;"}
    with pytest.raises(ValueError, match=name):
        join_modules(sources, "main.js")


async def test_an_upgrade_changes_the_urls_and_its_files_are_not_kept_under_the_old_ones(world, visitor, tmp_path):
    before = await named_files(visitor())
    shutil.copytree(PAGE, tmp_path / "page")
    with (tmp_path / "page/zoom.js").open("a") as module:
        module.write("// newer")
    with patch.object(page_files.resources, "files", return_value=tmp_path):
        async with serving(world.client) as url:
            browser = Visitor(visitor().http, url)
            assert (await named_files(browser))["joined.js"] != before["joined.js"]
            for path in (before["joined.js"], ".page/zoom.js"):
                answer = await browser("GET", path)
                assert b"// newer" in answer.body
                assert "no-cache" in answer.headers["cache-control"]


@pytest.mark.parametrize("part_chars", [responses.PART_CHARS, 1], ids=["whole", "streamed"])
async def test_a_listing_is_compressed_for_a_client_that_accepts_it(dav, box, monkeypatch, part_chars):
    monkeypatch.setattr(responses, "PART_CHARS", part_chars)
    small = await dav("GET", box, query="list", accept_encoding="gzip, deflate")
    plain = await dav("GET", box, query="list", accept_encoding="identity")
    assert (small.headers["content-encoding"], plain.headers.get("content-encoding")) == ("gzip", None)
    assert small.json == plain.json


async def test_the_secrets_of_links_are_never_compressed(dav, box):
    link = await new_link(dav, f"{box}/first")
    answer = await dav("GET", "", query="links", accept_encoding="gzip, deflate")
    assert link["url"].encode() in answer.body
    assert "content-encoding" not in answer.headers
