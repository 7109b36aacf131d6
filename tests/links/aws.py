"""A mock of AWS S3 in memory, from its user guide and its API model. No real store is behind it.

It has AWS's habits where they differ from those of Holdfast and MinIO:
- Dates have whole seconds. An object in parts gets the date of its upload's start, and that place among the key's versions.
- Objects get SSE-S3 by default, and their ETags are still MD5s. Those of SSE-KMS are not.
- User metadata is read as Latin-1 unless it has the form of RFC 2047, and is encoded again for each response.
- Object lock has event holds.
- New buckets block public policies, and a new policy changes a bucket's creation date.
- The error response to a HEAD has no document.
`front.respond` adds the failures: `SLOW_DOWN`, `INTERNAL_ERROR` and `ERROR_IN_200`.

It knows only the root key, and has no lifecycle, SSE-C, copies or default checksums.
"""

import base64
import dataclasses
import datetime
import email.header
import email.quoprimime
import email.utils
import hashlib
import itertools
import random
import re
import string
import threading
import urllib.parse
import zlib

from aws_api import (
    DECLARATION,
    MODEL,
    S3Error,
    check_signature,
    members,
    parse,
    require,
    serialize,
)
from botocore import xform_name
from lab import Store
from vendor import Request, Vendor, error

SLOW_DOWN = error(503, "SlowDown", "Please reduce your request rate.")
INTERNAL_ERROR = error(500, "InternalError", "We encountered an internal error. Please try again.")
ERROR_IN_200 = 200, {}, f"{DECLARATION}  \n ".encode() + INTERNAL_ERROR[2]

DEFAULT_SETTINGS = {
    "versioning": b"<VersioningConfiguration/>",
    "notification": b"<NotificationConfiguration/>",
    "acl": b"<AccessControlPolicy><Owner><ID>1</ID></Owner><AccessControlList/></AccessControlPolicy>",
    "encryption": b"<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>"
                  b"</ApplyServerSideEncryptionByDefault><BucketKeyEnabled>false</BucketKeyEnabled><BlockedEncryptionTypes>"
                  b"<EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes></Rule></ServerSideEncryptionConfiguration>",
    "publicAccessBlock": b"<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls><IgnorePublicAcls>true</IgnorePublicAcls>"
                         b"<BlockPublicPolicy>true</BlockPublicPolicy><RestrictPublicBuckets>true</RestrictPublicBuckets>"
                         b"</PublicAccessBlockConfiguration>",
}
# The error code of a setting that is not set.
SETTINGS = dict.fromkeys(DEFAULT_SETTINGS) | {
    "object-lock": "ObjectLockConfigurationNotFoundError", "tagging": "NoSuchTagSet", "cors": "NoSuchCORSConfiguration",
    "lifecycle": "NoSuchLifecycleConfiguration", "website": "NoSuchWebsiteConfiguration", "policy": "NoSuchBucketPolicy",
    "replication": "ReplicationConfigurationNotFoundError", "publicAccessBlock": "NoSuchPublicAccessBlockConfiguration"}
# The headers that an upload sets and a read returns.
STORED = {*members(MODEL.shape_for("PutObjectRequest"), "header")} & {*members(MODEL.shape_for("HeadObjectOutput"), "header")} - {"ContentLength"}


def now():
    return datetime.datetime.now(datetime.UTC)


def new_id():
    return "".join(random.choices(string.ascii_letters + string.digits + "._", k=32))


def shown_metadata(value):
    """`value` has the bytes of a request's header as Latin-1."""
    if "=?" in value:
        value = str(email.header.make_header(email.header.decode_header(value)))
    if value.isascii():
        return value
    quoted = email.quoprimime.header_encode(value.encode(), "UTF-8").replace("?q?", "?Q?", 1)
    return min(quoted, f"=?UTF-8?B?{base64.b64encode(value.encode()).decode()}?=", key=len)


@dataclasses.dataclass(eq=False)
class Version:
    """A delete marker has no headers."""

    key: str
    headers: dict | None = None
    tags: dict = dataclasses.field(default_factory=dict)
    began: datetime.datetime = dataclasses.field(default_factory=now)
    id: str = "null"
    parts: list = dataclasses.field(default_factory=list)
    etag: str | None = None

    @property
    def date(self):
        return self.began.replace(microsecond=0)

    def seal(self, parts, md5, suffix=""):
        is_md5 = self.headers["ServerSideEncryption"] == "AES256"
        self.parts, self.etag = parts, f'"{(md5 if is_md5 else random.randbytes(16)).hex()}{suffix}"'

    def lock(self):
        """While an event hold is on, the retention ends no earlier than it would if the hold were released now."""
        lock = {name: it for name, it in self.headers.items() if name.startswith("ObjectLock")}
        if lock.get("ObjectLockEventHold") == "ON":
            end = now() + datetime.timedelta(days=lock["ObjectLockEventHoldDurationDays"])
            lock["ObjectLockRetainUntilDate"] = max(end, lock.get("ObjectLockRetainUntilDate", end))
        return lock


class Bucket:
    """Its public methods are the operations of their names, and `setting` serves all those on its settings."""

    def __init__(self, has_lock):
        self.created, self.settings, self.keys, self.uploads, self.completed = now(), dict(DEFAULT_SETTINGS), {}, {}, {}
        if has_lock:
            self.settings["versioning"] = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
            self.settings["object-lock"] = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"

    def setting(self, method, name, document):
        if method == "GET":
            require(name in self.settings, 404, SETTINGS[name])
            return 200, {}, self.settings[name]
        if name == "policy":
            is_public = method == "PUT" and re.search(rb'"Allow", "Principal": "\*"', document)
            require(not (is_public and b"<BlockPublicPolicy>true" in self.settings.get("publicAccessBlock", b"")), 403, "AccessDenied")
            self.created = now()
        self.settings.pop(name, None)
        if method == "PUT" or name == "encryption":
            self.settings[name] = document or DEFAULT_SETTINGS[name]
        return 200 if method == "PUT" else 204, {}, b""

    def _shown_id(self, version):
        return version.id if b"<Status>" in self.settings["versioning"] else None

    def _find(self, given):
        versions, wanted = self.keys.get(given["Key"], []), given.get("VersionId")
        require(wanted is None or re.fullmatch(r"null|[\w.]{32}", wanted), 400, "InvalidArgument")
        found = next((it for it in versions if wanted in [None, it.id]), None)
        require(found, 404, "NoSuchVersion" if wanted else "NoSuchKey")
        if found.headers is None:
            headers = {"x-amz-delete-marker": "true", "x-amz-version-id": found.id}
            raise S3Error(405, "MethodNotAllowed", headers) if wanted else S3Error(404, "NoSuchKey", headers)
        return found

    def _check_conditions(self, given):
        if "IfMatch" in given:
            require(self._find(given).etag == given["IfMatch"], 412, "PreconditionFailed")
        require("IfNoneMatch" not in given or not any(it.etag for it in self.keys.get(given["Key"], [])[:1]), 412, "PreconditionFailed")

    def _new_version(self, given):
        require("SSECustomerAlgorithm" not in given, 403, "AccessDenied")
        headers = {"ContentType": "binary/octet-stream", "ServerSideEncryption": "AES256"} | {it: given[it] for it in STORED if it in given}
        require("object-lock" in self.settings or not any(it.startswith("ObjectLock") for it in headers), 400, "InvalidRequest")
        require(headers.get("ObjectLockRetainUntilDate", now() + datetime.timedelta(1)) > now(), 400, "InvalidArgument")
        headers["Metadata"] = {name.lower(): shown_metadata(it) for name, it in given.get("Metadata", {}).items()}
        return Version(given["Key"], headers, dict(urllib.parse.parse_qsl(given.get("Tagging", ""), keep_blank_values=True)))

    def _add(self, version):
        """The write that began last wins."""
        if b">Enabled<" in self.settings["versioning"]:
            version.id = new_id()
        newest_first = sorted([version, *self.keys.get(version.key, [])], key=lambda it: it.began, reverse=True)
        self.keys[version.key] = [it for it in newest_first if it is next(first for first in newest_first if first.id == it.id)]
        return {"VersionId": self._shown_id(version)}

    def _written(self, version):
        return self._add(version) | {"ETag": version.etag, "ServerSideEncryption": version.headers["ServerSideEncryption"]}

    def head_bucket(self, _):
        return {"BucketRegion": "us-east-1"}

    def put_object(self, given):
        self._check_conditions(given)
        version = self._new_version(given)
        version.seal([given["Body"]], hashlib.md5(given["Body"]).digest())
        return self._written(version)

    def get_object(self, given):
        version = self._find(given)
        body, wanted = b"".join(version.parts), None
        result = version.headers | version.lock() | {"ETag": version.etag, "LastModified": version.date, "VersionId": self._shown_id(version),
                                                     "TagCount": len(version.tags) or None}
        if number := given.get("PartNumber"):
            require(number <= len(version.parts), 416, "InvalidPartNumber")
            wanted = range(*(sum(map(len, version.parts[:it])) for it in [number - 1, number]))
            result["PartsCount"] = len(version.parts) if "-" in version.etag else None
        elif "Range" in given:
            first, last = given["Range"].removeprefix("bytes=").split("-")
            wanted = range(len(body))[int(first):int(last) + 1 if last else None] if first else range(len(body))[-int(last):]
            require(wanted, 416, "InvalidRange")
        if wanted:
            result["ContentRange"], body = f"bytes {wanted.start}-{wanted.stop - 1}/{len(body)}", body[wanted.start:wanted.stop]
        if wanted or "ChecksumMode" not in given:
            result.pop("ChecksumCRC32", None)
        return result | {"Body": body, "ContentLength": len(body)}

    def head_object(self, given):
        return self.get_object(given) | {"Body": None}

    def delete_object(self, given):
        key, wanted = given["Key"], given.get("VersionId")
        self._check_conditions(given)
        if not wanted and b"<Status>" in self.settings["versioning"]:
            return self._add(Version(key)) | {"DeleteMarker": True}
        for version in [it for it in self.keys.get(key, []) if it.id == (wanted or "null")]:
            lock = version.lock() if version.headers else {}
            require(lock.get("ObjectLockLegalHoldStatus") != "ON" and lock.get("ObjectLockRetainUntilDate", version.date) <= now(), 403, "AccessDenied")
            self.keys[key].remove(version)
        return {"VersionId": wanted}

    def delete_objects(self, given):
        for it in given["Delete"]["Objects"]:
            self.delete_object(it)
        return {"Deleted": given["Delete"]["Objects"]}

    def get_object_tagging(self, given):
        return {"TagSet": [{"Key": key, "Value": value} for key, value in self._find(given).tags.items()]}

    def put_object_tagging(self, given):
        self._find(given).tags = {it["Key"]: it["Value"] for it in given["Tagging"]["TagSet"]}

    def delete_object_tagging(self, given):
        self._find(given).tags = {}

    def _lockable(self, given):
        require("object-lock" in self.settings, 400, "InvalidRequest")
        return self._find(given)

    def get_object_legal_hold(self, given):
        status = self._lockable(given).headers.get("ObjectLockLegalHoldStatus")
        require(status, 404, "NoSuchObjectLockConfiguration")
        return {"LegalHold": {"Status": status}}

    def put_object_legal_hold(self, given):
        self._lockable(given).headers["ObjectLockLegalHoldStatus"] = given["LegalHold"]["Status"]

    def get_object_retention(self, given):
        lock = self._lockable(given).lock()
        require("ObjectLockMode" in lock, 404, "NoSuchObjectLockConfiguration")
        return {"Retention": {it: lock.get(f"ObjectLock{it}") for it in ["Mode", "RetainUntilDate", "EventHold"]}}

    def put_object_retention(self, given):
        version, new = self._lockable(given), given["Retention"]
        lock = version.lock()
        is_shorter = "RetainUntilDate" in new and new["RetainUntilDate"] < lock.get("ObjectLockRetainUntilDate", now())
        require(not is_shorter or given.get("BypassGovernanceRetention") and lock["ObjectLockMode"] == "GOVERNANCE", 403, "AccessDenied")
        if duration := new.pop("EventHoldDuration", None):
            new["EventHoldDurationDays"] = duration["Days"]
        version.headers |= lock | {f"ObjectLock{name}": it for name, it in new.items()}
        if new.get("EventHold") == "OFF":
            del version.headers["ObjectLockEventHoldDurationDays"]

    def create_multipart_upload(self, given):
        self.uploads[upload := new_id()] = self._new_version(given), {}
        return {"Bucket": given["Bucket"], "Key": given["Key"], "UploadId": upload}

    def _upload(self, given):
        require(given["UploadId"] in self.uploads, 404, "NoSuchUpload")
        return self.uploads[given["UploadId"]]

    def upload_part(self, given):
        etag = f'"{hashlib.md5(given["Body"]).hexdigest()}"'
        self._upload(given)[1][given["PartNumber"], etag] = given["Body"]
        return {"ETag": etag}

    def complete_multipart_upload(self, given):
        if given["UploadId"] not in self.completed:
            version, uploaded = self._upload(given)
            parts = [uploaded.get((it["PartNumber"], it["ETag"])) for it in given["MultipartUpload"]["Parts"]]
            require(None not in parts, 400, "InvalidPart")
            require(all(len(it) >= 5 << 20 for it in parts[:-1]), 400, "EntityTooSmall")
            self._check_conditions(given)
            version.seal(parts, hashlib.md5(b"".join(hashlib.md5(it).digest() for it in parts)).digest(), f"-{len(parts)}")
            self.completed[given["UploadId"]] = self._written(version)
            del self.uploads[given["UploadId"]]
        return self.completed[given["UploadId"]]

    def abort_multipart_upload(self, given):
        self._upload(given)
        del self.uploads[given["UploadId"]]

    def _page(self, given, after, versions_of):
        """The elements of a listing, and the last (name, version) if more follow. A common prefix has no version."""
        prefix, delimiter, entries = given.get("Prefix", ""), given.get("Delimiter"), []
        for key in sorted((it for it in self.keys if it.startswith(prefix) and it >= after and versions_of(it)), key=str.encode):
            folder, found, _ = key[len(prefix):].partition(delimiter or "\0")
            if not found:
                entries += [(key, it) for it in versions_of(key)]
            elif (entry := (prefix + folder + found, None)) not in entries[-1:] and entry[0] != after:
                entries.append(entry)
        page = entries[:given.get("MaxKeys", 1000)]
        is_cut = 0 < len(page) < len(entries)
        fields = [("Name", given["Bucket"]), ("EncodingType", given.get("EncodingType")), ("IsTruncated", is_cut)]
        fields.append(("CommonPrefixes", [{"Prefix": encoded(given, name)} for name, version in page if not version]))
        return fields, [version for _, version in page if version], page[-1] if is_cut else None

    def list_objects_v2(self, given):
        after = bytes.fromhex(given.get("ContinuationToken", "")).decode() or given.get("StartAfter", "")
        fields, objects, last = self._page(given, after, lambda key: [it for it in self.keys[key][:1] if it.etag and key != after])
        return [*fields, ("Contents", [listed(given, it) for it in objects]), ("NextContinuationToken", last and last[0].encode().hex())]

    def list_object_versions(self, given):
        def versions_of(key):
            if key != given.get("KeyMarker"):
                return self.keys[key]
            return list(itertools.dropwhile(lambda it: it.id != given.get("VersionIdMarker"), self.keys[key]))[1:]

        fields, versions, last = self._page(given, given.get("KeyMarker", ""), versions_of)
        for it in versions:
            entry = listed(given, it) | {"VersionId": it.id, "IsLatest": it is self.keys[it.key][0]}
            fields.append(("Versions" if it.etag else "DeleteMarkers", [entry]))
        return [*fields, ("NextKeyMarker", last and encoded(given, last[0])), ("NextVersionIdMarker", last and last[1] and last[1].id)]


def encoded(given, name):
    return urllib.parse.quote_plus(name, "/") if "EncodingType" in given else name


def listed(given, version):
    of_object = {"ETag": version.etag, "Size": sum(map(len, version.parts)), "StorageClass": "STANDARD"} if version.etag else {}
    return {"Key": encoded(given, version.key), "LastModified": version.date} | of_object


class AwsRequest(Request):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def own_headers(self, body):
        return {"x-amz-request-id": new_id(), "server": "AmazonS3", "date": email.utils.formatdate(usegmt=True), "Content-Length": len(body)}

    def forward(self):
        try:
            if "authorization" in self.headers or self.path.partition("?")[0].split("/")[1] not in self.server.public:
                check_signature(self)
            with self.server.lock:
                return self.run(*parse(self))
        except S3Error as refusal:
            return error(refusal.status, refusal.code, headers=refusal.headers)

    def run(self, operation, given):
        buckets = self.server.buckets
        for name, digest in [("content-md5", lambda it: hashlib.md5(it).digest()), ("x-amz-checksum-crc32", lambda it: zlib.crc32(it).to_bytes(4))]:
            require(name not in self.headers or base64.b64decode(self.headers[name]) == digest(self.body), 400, "BadDigest")
        if "Bucket" not in given:
            named = sorted(it for it in buckets if it.startswith(given.get("Prefix", "")))
            return serialize(operation, {"Buckets": [{"Name": it, "CreationDate": buckets[it].created.replace(microsecond=0)} for it in named]})
        if operation.name == "CreateBucket":
            buckets.setdefault(given["Bucket"], Bucket(given.get("ObjectLockEnabledForBucket")))
            return 200, {}, b""
        require(given["Bucket"] in buckets, 404, "NoSuchBucket")
        bucket, subresource = buckets[given["Bucket"]], operation.http["requestUri"].partition("?")[2]
        if "Key" not in given and subresource in SETTINGS:
            return bucket.setting(self.command, subresource, self.body)
        require(method := getattr(bucket, xform_name(operation.name), None), 501, "NotImplemented")
        return serialize(operation, method(given) or {})


class Aws(Store):
    """`front` is its server, whose `respond` can replace responses. The buckets in `front.public` need no key."""

    def start(self):
        self.front = Vendor(handler=AwsRequest)
        self.front.buckets, self.front.public, self.front.lock, self.s3_url = {}, set(), threading.Lock(), self.front.s3_url

    def __exit__(self, *_):
        self.front.__exit__()
        self.close()
