"""Files come back as people have them: every byte, the name included, whatever the locale."""

import os

from tests.support.cli import Cli

from .user_files import CONTENTS, NAMES, save, tree


def test_a_folder_comes_back_unchanged_in_the_poorest_locale(cluster, tmp_path):
    cli = Cli(cluster.root.parent, {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"})
    source, back = tmp_path / "source", tmp_path / "back"
    source.mkdir()
    save(source)
    assert len(tree(source)) > 2 * len(NAMES)
    cli.ok("store", "-r", source, "--prefix", "saved", node="n1")
    cli.ok("retrieve", "-r", "saved/source", "-o", back, node="n2")
    assert tree(back) == tree(source)


def test_single_files_come_back_by_the_keys_that_ls_prints(cluster, tmp_path):
    cli = Cli(cluster.root.parent)
    source, back = tmp_path / "source", tmp_path / "back"
    for folder in (source, back):
        folder.mkdir()
    names = [os.fsdecode(name) for name in (NAMES[3], NAMES[7], NAMES[9])]
    for name, data in zip(names, CONTENTS.values(), strict=False):
        (source / name).write_bytes(data)
    cli.ok("store", "--prefix", "single", "--", *names, node="n1", cwd=source)
    keys = cli.ok("ls", "-0", "single/", node="n1").split(b"\0")[:-1]
    assert len(keys) == len(names)
    for key in keys:
        cli.ok("retrieve", os.fsdecode(key), node="n1", cwd=back)
    assert tree(back) == tree(source)
