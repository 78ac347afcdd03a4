"""S3 error responses, each with an error code, an HTTP status and a message.

The statuses follow "Error responses" in the S3 API reference, and `errorCodes` in MinIO (`cmd/api-errors.go`).
"""

from __future__ import annotations

FULL_HEADER = "x-dfs-full"  # only one node lacks room, and not the cluster
STATUS = {
    "AccessControlListNotSupported": 400,
    "AccessDenied": 403,
    "AuthorizationHeaderMalformed": 400,
    "AuthorizationQueryParametersError": 400,
    "BadDigest": 400,
    "BucketAlreadyExists": 409,
    "BucketAlreadyOwnedByYou": 409,
    "BucketNotEmpty": 409,
    "ConditionalRequestConflict": 409,
    "EntityTooLarge": 400,
    "EntityTooSmall": 400,
    "IncompleteBody": 400,
    "InsufficientStorage": 507,
    "InternalError": 500,
    "InvalidAccessKeyId": 403,
    "InvalidArgument": 400,
    "InvalidBucketAclWithObjectOwnership": 400,
    "InvalidBucketState": 409,
    "InvalidBucketName": 400,
    "InvalidDigest": 400,
    "InvalidObjectState": 403,
    "InvalidPart": 400,
    "InvalidPartNumber": 416,
    "InvalidPartOrder": 400,
    "InvalidPolicyDocument": 400,
    "InvalidRange": 416,
    "InvalidRedirectLocation": 400,
    "InvalidRequest": 400,
    "InvalidRetentionPeriod": 400,
    "InvalidStorageClass": 400,
    "InvalidTag": 400,
    "InvalidURI": 400,
    "KeyTooLongError": 400,
    "MalformedPOSTRequest": 400,
    "MalformedPolicy": 400,
    "MalformedXML": 400,
    "MaxPostPreDataLengthExceeded": 400,
    "MetadataTooLarge": 400,
    "MethodNotAllowed": 405,
    "MissingContentLength": 411,
    "NoSuchBucket": 404,
    "NoSuchBucketPolicy": 404,
    "NoSuchCORSConfiguration": 404,
    "NoSuchConfiguration": 404,
    "NoSuchKey": 404,
    "NoSuchLifecycleConfiguration": 404,
    "NoSuchPublicAccessBlockConfiguration": 404,
    "NoSuchTagSet": 404,
    "NoSuchObjectLockConfiguration": 404,
    "NoSuchUpload": 404,
    "NoSuchVersion": 404,
    "NoSuchWebsiteConfiguration": 404,
    "NotImplemented": 501,
    "ObjectLockConfigurationNotFoundError": 404,
    "OperationAborted": 409,
    "OwnershipControlsNotFoundError": 404,
    "PreconditionFailed": 412,
    "ReplicationConfigurationNotFoundError": 404,
    "QuotaExceeded": 403,  # as in Ceph; clients repeat a request after a 5xx
    "RequestTimeTooSkewed": 403,
    "RequestTimeout": 400,
    "ServiceUnavailable": 503,
    "SignatureDoesNotMatch": 403,
    "SlowDown": 503,
    "XAmzContentChecksumMismatch": 400,
    "XAmzContentSHA256Mismatch": 400,
}


class S3Error(Exception):
    """An error that is returned to the client as an S3 error response.

    `details` are additional XML elements of the response, and `headers` are additional HTTP headers.
    """

    def __init__(
        self, code: str, text: str, details: dict[str, str] | None = None, headers: dict[str, str] | None = None
    ) -> None:
        super().__init__(text)
        self.code, self.text = code, text
        self.status = STATUS[code]
        self.details, self.headers = details or {}, headers or {}


def slow_down(text: str = "Please reduce your request rate") -> S3Error:
    """Return the error for a request that the gateway or its node is too busy for. Clients retry it."""
    return S3Error("SlowDown", text, headers={"retry-after": "1"})


def not_implemented(feature: str) -> S3Error:
    """Return the NotImplemented error for an S3 feature that the gateway does not support."""
    return S3Error("NotImplemented", f"{feature} is not supported by this S3 gateway")
