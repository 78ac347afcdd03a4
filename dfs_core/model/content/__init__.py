"""How the content of a file becomes chunks: splitting, compression, deltas, and the manifest that lists them."""
