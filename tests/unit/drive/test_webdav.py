"""Files and folders through WebDAV, and the quirks of its clients. tests/process/drive runs litmus and real clients."""


async def test_a_folder_stays_when_its_last_file_leaves(dav, box):
    assert await dav.status("PUT", f"{box}/d/a", b"1") == 409
    assert await dav.status("MKCOL", f"{box}/d") == 201
    assert await dav.status("MOVE", f"{box}/first", to=f"{box}/d/a") == 201
    assert await dav.status("DELETE", f"{box}/d") == 204
    assert (await dav("PROPFIND", box, depth="1")).paths == []
