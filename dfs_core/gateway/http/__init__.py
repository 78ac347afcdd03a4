"""The HTTP and TLS that the S3 gateway and the drive share: ports, certificates and the limits on connections.

`listener.py` joins the parts into one listening port. Nothing in this package imports `s3` or `drive`.
"""
