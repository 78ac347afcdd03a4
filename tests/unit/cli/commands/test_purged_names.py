"""Every way to purge names the settings in which the purged name stays."""

import re
import shlex

import pytest

from dfs_core.encoding.quota_messages import ListQuotas
from dfs_core.errors import NotAllowed

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("purge", ["rm -r --purge --yes home/secret", "free removed --yes --json"])
async def test_a_purge_names_the_settings_that_keep_its_name_and_the_commands_that_remove_them(own_world, purge):
    client = own_world.client
    for key in ("home/secret/last", "home/secret2/kept"):
        await client.store(key, b"x")
    for folder in ("home", "home/secret", "home/secret2", "unused"):
        await client.set_quota(folder, 10**9)
    await client.expect_backup("home/secret/last", 3600)
    await client.set_copies("home/secret/empty", 2)
    await client.create_access("phone", buckets=["other", "home/secret/"])
    await client.create_access("laptop", bucket="home")
    await client.prepare_folder_copy("elsewhere", "home/secret/moved", move=True, record=True)
    await client.remove("home/secret/last")
    own_world.refuse(ListQuotas, NotAllowed("not for this operator"))
    code, said = await own_world.run("rm", "-r", "--purge", "--dry-run", "home/secret")
    assert code == 0 and "expect --remove" in said and "quota" not in said
    own_world.calm()

    code, said = await own_world.run(*purge.split())
    commands = re.findall(r"a purged name stays in .*'dfs-core (.*)'", said)
    assert code == 0 and commands == [
        "quota --remove home/secret",
        "expect --remove home/secret/last",
        "copies --default home/secret/empty",
        "access revoke phone",
        "mv -r --give-up elsewhere home/secret/moved",
    ]
    for command in commands:
        assert (await own_world.run(*shlex.split(command)))[0] == 0
    await client.store("home/secret/last", b"x")
    assert await own_world.run("rm", "-r", "--purge", "--yes", "home/secret") == (0, "purged 1 key\n")
