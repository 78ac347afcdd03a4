"""Import buckets from other S3 services: objects with their metadata, versions and locks, and bucket settings.

In this package, the *source* is the other service, and *local* means this cluster. Both sides are described in one form
(`description.py`) and compared once (`comparison.py`). `bucket.py` applies, prints or checks the difference.

Two invariants hold throughout:

- Success means that both sides are equal, apart from differences that were named. An error is never an absence.
- At no moment is anything more readable or more deletable than it was on either side, unless the user confirmed it.
"""
