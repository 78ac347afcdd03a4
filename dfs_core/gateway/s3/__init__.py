"""The S3 API: buckets, objects, signatures and policies (docs/reference/s3-compatibility.md).

`server.py` parses and authenticates a request, `authorization.py` decides whether it is allowed, and `dispatch.py`
passes it to its operation. The drive builds on this package, so that both apply the same rules.
"""
