"""Read the errors of object stores, and say what to do about them. obstore reports them only as text."""

from __future__ import annotations

import html
import re
from dataclasses import dataclass
from typing import Literal

from orchestrator.messages.text import printable_line

Action = Literal["list", "read", "write", "remove"]

#: Cloud -> the hint for missing credentials.
CREDENTIALS = {
    "s3": "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or choose a profile with AWS_PROFILE or ?profile=NAME",
    "gs": "set GOOGLE_APPLICATION_CREDENTIALS to the path of a service account key file",
    "az": "set AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY in the environment",
}
#: Cloud -> its credentials in a hint. For S3, they have many sources.
CREDENTIAL_SOURCES = {
    "gs": "the service account (GOOGLE_APPLICATION_CREDENTIALS, or that of the instance)",
    "az": "the identity (AZURE_STORAGE_ACCOUNT_NAME with AZURE_STORAGE_ACCOUNT_KEY, or that of the instance)",
}
#: Cloud -> action -> what the credentials need for it.
PERMISSIONS: dict[str, dict[Action, str]] = {
    "s3": {"list": "s3:ListBucket", "read": "s3:GetObject", "write": "s3:PutObject", "remove": "s3:DeleteObject"},
    "gs": {
        "list": "storage.objects.list",
        "read": "storage.objects.get",
        "write": "storage.objects.create",
        "remove": "storage.objects.delete",
    },
    "az": {
        "list": "Storage Blob Data Reader",
        "read": "Storage Blob Data Reader",
        "write": "Storage Blob Data Contributor",
        "remove": "Storage Blob Data Contributor",
    },
}
_GENERIC_HINT = "fix the problem that the object store reports, and try again"
#: AWS gives the reason for a denial last, after two ARNs.
MAX_MESSAGE = 400
#: Without credentials in the environment, obstore asks the metadata service of Google or Azure. Its errors then have
#: one of these in them. Source: obstore 0.12.
_METADATA_SERVICE_ERRORS = ("/computeMetadata/", "/metadata/identity", "MissingAccount", "Account must be specified")
#: Text in the error of a broken connection -> what it means. The first match counts.
_CONNECTION_ERRORS = {
    "dns error": "unknown host name",
    "Connection refused": "connection refused",
    "TimedOut": "timed out",
    "timed out": "timed out",
    "unreachable": "no route to host",
    "error sending request": "connection lost",
}

# Patterns for "CODE: MESSAGE". Source: Amazon S3 API, "Error responses"; the error codes of Azure Blob Storage and of
# the XML API of Google Cloud Storage; versity/versitygw#1330 and velero-io/velero#1422 for locks.
_WRONG_REGION = r"^(Permanent|Temporary)Redirect|^IllegalLocationConstraint|^InvalidRegion|\bregion\b.* is wrong"
_WRONG_CLOCK = r"^RequestTimeTooSkewed|^RequestExpired|date header too (old|new)"
_ARCHIVED = r"^InvalidObjectState|^BlobArchived|^BlobBeingRehydrated"
_LOCKED = (
    r"^ObjectLocked|^BlobImmutable|^RetentionPolicyNotMet|^ObjectUnderActiveHold"
    r"|protected by object lock| is locked|\bWORM protected|retention policy| under .*\bhold\b"
)
_EXPIRED = r"^ExpiredToken|^TokenRefreshRequired"
_BAD_CREDENTIALS = r"^\w*(AccessKey|Signature|Token|Authenticat|AuthorizationHeader|User)|invalid signature"
_KMS = r"^KMS\.|\bkms:(GenerateDataKey|Decrypt)"
_ENCRYPTION = r"server.side.encryption|^\w*Encryption"
_CHECKSUM_REQUIRED = r"(Content-MD5|x-amz-checksum).* is required"
#: Stores without `x-amz-checksum-*` do not always name it. Source: Alos-no/Cloudflare.NET#43; velero-io/velero#7534,
#: #7543 and #9804.
_CHECKSUM_REJECTED = r"^(NotImplemented|InvalidArgument|InvalidRequest|XAmzContentSHA256Mismatch)|x-amz-(sdk-)?checksum"


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed request. The fields are empty, or 0, if the store did not respond or did not say."""

    text: str  # all of obstore's error. It may contain a signature or a token
    server: str
    method: str
    status: int
    error: str  # "CODE: MESSAGE", or the status if the response has no body
    region: str  # that of the bucket

    def says(self, pattern: str) -> bool:
        return bool(re.search(pattern, self.error, re.IGNORECASE))

    @property
    def is_wrong_region(self) -> bool:
        return self.status == 301 or self.says(_WRONG_REGION)

    @property
    def is_busy(self) -> bool:
        return self.status in (429, 500, 502, 503, 504)

    @property
    def requires_checksum(self) -> bool:
        return self.says(_CHECKSUM_REQUIRED)

    @property
    def may_reject_checksum(self) -> bool:
        return self.method in ("PUT", "POST") and self.says(_CHECKSUM_REJECTED)


@dataclass(frozen=True, slots=True)
class Request:
    """What hints need to know about a request."""

    cloud: str
    action: Action
    credentials: str  # which ones were used
    encryption: str = ""  # AWS_SERVER_SIDE_ENCRYPTION
    restore_command: str = ""  # brings the object back from an archive tier


def parse(text: str) -> Failure:
    summary = text.partition("\n\nDebug source:")[0]
    # S3 redirects to another region without a Location header, and obstore drops that response.
    is_bare_redirect = "redirect without LOCATION" in summary
    status = "301 Moved Permanently" if is_bare_redirect else _find(r"status code: (\d{3}[\w ]*)", summary)
    code, *messages = (_xml_text(summary, name) for name in ("Code", "Message", "AuthenticationErrorDetail", "Details"))
    message = printable_line(" ".join(messages))[:MAX_MESSAGE]
    return Failure(
        text,
        server=_find(r"(https?://[^/\s?\")]+)", summary) or "the store",
        method=_find(r"Error performing ([A-Z]+) ", summary),
        status=int(status[:3] or 0),
        error=f"{code}: {message}".removesuffix(": ") if code else status,
        region=_xml_text(summary, "Region") or _find(r"expecting ['\"]([\w-]+)", message),
    )


def explain(failure: Failure, request: Request) -> tuple[str, str]:
    """Return why a request failed, in one line without secrets, and a hint."""
    if failure.says(r"^NoSuchBucket|^ContainerNotFound|bucket does not exist"):
        kind = "container" if request.cloud == "az" else "bucket"
        return f"{kind} not found at {failure.server}", f"create the {kind}, or correct its name"
    if any(mark in failure.text for mark in _METADATA_SERVICE_ERRORS):
        return "no credentials found in the environment or the instance metadata", CREDENTIALS[request.cloud]
    if failure.error:
        return f"{failure.server} rejected the request: {failure.error}", _hint(failure, request)
    if why := _connection_problem(failure.text):
        server = failure.server
        return f"cannot connect to {server}: {why}", f"check the endpoint and the network: curl -v {server}"
    summary = " ".join(failure.text.partition("\n\nDebug source:")[0].split())
    return re.sub(r"\?\S*", "", summary)[:256], _GENERIC_HINT  # a URL's query may contain a signature


def _hint(failure: Failure, request: Request) -> str:
    if failure.is_wrong_region and request.cloud == "s3":
        return f"the bucket is in another region: set region={failure.region or 'NAME'} in the destination's URL"
    restore = f", with `{request.restore_command}`" if request.restore_command else ""
    keep = "; make --keep at least as long as the lock" if request.action == "remove" else ""
    check = f"check {request.credentials}"
    hints = {  # the first match counts
        _WRONG_CLOCK: "correct the clock of this machine or of the store; to see this machine's time, run `date -u`",
        _ARCHIVED: f"use a newer backup, or restore the file from the archive tier{restore}",
        _LOCKED: f"the file cannot be changed or deleted until its lock expires or its hold is removed{keep}",
        _EXPIRED: f"renew {request.credentials}",
        _BAD_CREDENTIALS: check,
        r"^AuthorizationFailure": f"{check}, its permissions, and the firewall of the storage account",
        _KMS: "check the bucket's KMS key and AWS_SSE_KMS_KEY_ID, and allow kms:GenerateDataKey and kms:Decrypt on it",
        _ENCRYPTION: "set AWS_SERVER_SIDE_ENCRYPTION to what the bucket expects, such as AES256 or aws:kms, "
        "or unset it if the store has no encryption",
    }
    for pattern, hint in hints.items():
        if failure.says(pattern):
            return hint
    if failure.status == 401:
        return check
    if failure.status == 403 and failure.says(r"^\w*(Denied|Authorization|Forbidden)|^403"):
        return _permission_hint(failure, request)
    return "the store is overloaded or failing; try again later" if failure.is_busy else _GENERIC_HINT


def _permission_hint(failure: Failure, request: Request) -> str:
    grant = f"grant {PERMISSIONS[request.cloud][request.action]} to {request.credentials}"
    if request.action == "remove":
        return f"{grant}, unless the file is locked; or leave deletion to a lifecycle rule, and do not use --keep"
    if request.action != "write" or request.cloud != "s3":
        return grant
    if failure.method == "DELETE":  # obstore reports only the failure to clean up
        return f"the upload failed, and could not be aborted: grant s3:AbortMultipartUpload to {request.credentials}"
    # A policy that requires encryption headers denies uploads in the same words as a missing permission.
    if request.encryption:
        return f"{grant}, and check that the bucket policy accepts AWS_SERVER_SIDE_ENCRYPTION={request.encryption}"
    return f"{grant}; if the bucket policy requires encryption, set AWS_SERVER_SIDE_ENCRYPTION to AES256 or aws:kms"


def _connection_problem(text: str) -> str:
    if reason := _find(r"InvalidCertificate\(\s*(\w+)", text):
        return f"its certificate is not trusted ({reason}); add ca=FILE to the URL to trust its CA"
    return next((meaning for phrase, meaning in _CONNECTION_ERRORS.items() if phrase in text), "")


def _xml_text(xml: str, name: str) -> str:
    return html.unescape(_find(rf"<{name}>([^<]*)</{name}>", xml))


def _find(pattern: str, text: str) -> str:
    match = re.search(pattern, text)
    return match[1] if match else ""
