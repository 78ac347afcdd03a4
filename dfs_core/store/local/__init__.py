"""The chunk store on one local disk. `local_backend.py` puts small chunks into packs, and larger ones into files."""
