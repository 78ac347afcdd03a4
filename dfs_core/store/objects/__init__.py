"""The chunk store in object storage (`object_backend.py`), with its clients and its local index."""
