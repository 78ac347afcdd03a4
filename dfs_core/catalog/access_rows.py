"""Delete an access key or a link, whose rows are spread over several tables."""

from __future__ import annotations

from dfs_core.catalog.schema import ACCESS, GIVEN_SECRET, GRANT, LINK_STATE, Rows
from dfs_core.model.copies.layout import LEVEL_IMPORTED_SECRETS, LEVEL_LINKS, LEVEL_PERMISSIONS
from dfs_core.model.shared_links import LINK


def links_of(rows: Rows, issuer_id: str) -> list[tuple[str, int]]:
    """Return the id and the expiry of each link that an access key has issued."""
    if rows.counter("level") < LEVEL_LINKS:
        return []
    query = "SELECT subject, prefix FROM granted WHERE made_by = ? AND can = ? ORDER BY subject"
    found = rows.execute(query, (issuer_id.encode(), LINK)).fetchall()
    return [(subject.decode(), int(expires_ms)) for subject, expires_ms in found]


def delete_access(rows: Rows, access_key_id: str) -> bool:
    """Delete an access key with its permissions, stored secret and links. Return False if it does not exist."""
    row = rows.get(ACCESS, access_key_id)
    if row is None:
        return False
    rows.delete(ACCESS, row)
    if rows.counter("level") >= LEVEL_PERMISSIONS and (grant := rows.get(GRANT, access_key_id.encode())):
        rows.delete(GRANT, grant)
    if rows.counter("level") >= LEVEL_IMPORTED_SECRETS and (given := rows.get(GIVEN_SECRET, access_key_id)):
        rows.delete(GIVEN_SECRET, given)
    if rows.counter(LINK_STATE.name) and (state := rows.get(LINK_STATE, access_key_id)):
        rows.delete(LINK_STATE, state)
        rows.count(LINK_STATE.name, -1)
    for id_, _ in links_of(rows, access_key_id):
        delete_access(rows, id_)
    return True
