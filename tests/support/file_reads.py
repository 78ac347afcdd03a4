"""Record which files the nodes of a test read."""

from dfs_core.replication.files.reader import FileReader


def record_reads(monkeypatch):
    """Return a list that gets the key of each file that any node streams from then on."""
    keys, stream = [], FileReader.stream

    def recording(reader, opened, start, end):
        keys.append(opened.version.key)
        return stream(reader, opened, start, end)

    monkeypatch.setattr(FileReader, "stream", recording)
    return keys
