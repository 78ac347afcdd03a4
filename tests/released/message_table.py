"""Print the running release's version, its protocol version, and the number of fields of each message, as JSON."""

import json

from dfs_core import __version__
from dfs_core.encoding.messages import BY_TAG
from dfs_core.transport.hello import PROTOCOL_MAX

if __name__ == "__main__":
    print(json.dumps([__version__, PROTOCOL_MAX, {tag: len(kind.__struct_fields__) for tag, kind in BY_TAG.items()}]))
