"""The files with which a person reads the stored data without dfs: the reader, the specification and a README.

Every node keeps copies of them beside its chunks (`server/maintenance/reader_copies.py`). The specification in this
directory is a symlink into docs/, which a wheel contains as a regular file.
"""

README_NAME = "README-dfs.txt"  # a bucket or a disk may have a README.txt of its owner
READER_NAME = "read_dfs.py"
SPECIFICATION_NAME = "format.md"
FILE_NAMES = (README_NAME, READER_NAME, SPECIFICATION_NAME)

LIBRARIES = ("blake3", "cryptography", "msgpack", "backports.zstd")  # as the reader declares them
