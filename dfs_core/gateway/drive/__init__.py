"""The drive: WebDAV and a file page for the holders of access keys (docs/reference/drive.md).

It has no rule of its own about access. `permissions.py` turns every access into the equivalent S3 request, which the
gateway's `Authorizer` decides. Only `files`, `file_changes`, `editor_saves` and `history` touch stored files.

The file page (`page/`) has no build step. The drive joins its modules at startup (`page_script.py`), so restart it to
see a change. A new action of the page needs a class in `tests/system/browser/actions.py`.
"""
