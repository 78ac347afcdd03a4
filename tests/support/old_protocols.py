"""Let members announce the protocols of other releases in their handshakes."""

from msgspec.structs import replace

from dfs_core.transport.hello import Hello

TOO_OLD = (1, 19)  # as 0.17.0


def announce_protocols(monkeypatch):
    """Return a dict from node ids to ranges of protocols. Each of its members announces that range from then on."""
    ranges, hello_of = {}, Hello.of

    def hello(*arguments, **named):
        own = hello_of(*arguments, **named)
        for node, (oldest, newest) in ranges.items():
            if node.digest == own.node:
                return replace(own, protocol_min=oldest, protocol_max=newest)
        return own

    monkeypatch.setattr(Hello, "of", hello)
    return ranges
