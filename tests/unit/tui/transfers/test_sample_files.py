"""The sample pictures of the first-minute guide."""

import zlib

from PIL import Image

from dfs_tui.transfers import sample_files


def test_the_pictures_differ_and_have_no_black_area(tmp_path, monkeypatch):
    monkeypatch.setattr(sample_files, "PICTURES", 3)
    paths = list(sample_files.make_pictures(tmp_path).iterdir())
    assert len({path.read_bytes() for path in paths}) == 3
    for path in paths:
        with Image.open(path) as image:
            darkest, _ = image.convert("L").getextrema()
        assert darkest > 15


def test_compression_leaves_enough_of_a_picture_for_a_visible_repair(tmp_path, monkeypatch):
    monkeypatch.setattr(sample_files, "PICTURES", 1)
    (content,) = [path.read_bytes() for path in sample_files.make_pictures(tmp_path).iterdir()]
    assert len(zlib.compress(content, 1)) > len(content) / 3
