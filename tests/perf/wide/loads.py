"""What a turn of each kind of row sends. A function that takes a turn returns the number of its operations."""

import contextlib
from dataclasses import dataclass, field, replace

from .calls import FORM, Body, Call, Fields
from .clients import Client, Measure, checksum

MIB = 1 << 20
TAGS = [{"Key": "project", "Value": "film"}, {"Key": "stage", "Value": "raw"}]


@dataclass(frozen=True)
class Feature:
    """Parameters of uploads and of downloads, and the fields by which a response shows that it was used."""

    name: str = ""
    writes: Fields = field(default_factory=dict)
    reads: Fields = field(default_factory=dict)
    shows: Fields = field(default_factory=dict)
    is_versioned: bool = False
    is_in_minio: bool = True


@dataclass(frozen=True)
class Load:
    """A turn has `count` operations, on objects of `size` bytes. `piece` is the size of a part or of a range."""

    size: int
    count: int
    streams: int = 4
    piece: int = 8 * MIB
    feature: Feature = field(default_factory=Feature)


@dataclass
class Turn:
    """Turn 0 checks every byte that it downloads, and reads back what it uploads."""

    load: Load
    bucket: str
    number: int
    client: Client
    measure: Measure

    @property
    def body(self) -> Body:
        return Body(0, self.load.size)

    def send(self, calls: list[Call]) -> list[Fields]:
        return self.client.send(calls, self.load.streams, self.measure, checks_bytes=self.number == 0)

    def unmeasured(self) -> "Turn":
        return replace(self, measure=contextlib.nullcontext)

    def objects(self, folder: str) -> list[Fields]:
        return [{"Bucket": self.bucket, "Key": f"{folder}/{at:05}"} for at in range(self.load.count)]

    def stored(self) -> list[Fields]:
        """The objects that the row's preparation wrote."""
        return self.objects("stored")

    def new(self) -> list[Fields]:
        return self.objects(f"turn{self.number}")

    def upload(self, objects: list[Fields]) -> int:
        feature = self.load.feature
        shows = dict(feature.shows)
        if algorithm := feature.writes.get("ChecksumAlgorithm"):
            shows[f"Checksum{algorithm}"] = checksum(algorithm, self.body)
        return len(self.send([Call("put_object", it | feature.writes, self.body, expects=shows) for it in objects]))

    def upload_in_parts(self, objects: list[Fields]) -> int:
        feature, parts = self.load.feature, self.body.parts(self.load.piece)
        writes = self.client.multipart_defaults | feature.writes
        begun = self.send([Call("create_multipart_upload", it | writes) for it in objects])
        uploads = [it | feature.reads | {"UploadId": response["UploadId"]} for it, response in zip(objects, begun, strict=True)]
        sent = iter(self.send([Call("upload_part", it | {"PartNumber": number}, part)
                               for it in uploads for number, part in enumerate(parts, 1)]))
        named = ["ETag", "ChecksumCRC32"]
        lists = [[{"PartNumber": number} | {name: value for name, value in next(sent).items() if name in named}
                  for number in range(1, len(parts) + 1)] for _ in uploads]
        return len(self.send([Call("complete_multipart_upload", it | {"MultipartUpload": {"Parts": listed}})
                              for it, listed in zip(uploads, lists, strict=True)]))

    def download(self, objects: list[Fields]) -> int:
        feature = self.load.feature
        return len(self.send([Call("get_object", it | feature.reads, receives=self.body, expects=feature.shows) for it in objects]))

    def range_of(self, it: Fields, body: Body) -> Call:
        wanted = {"Range": f"bytes={body.start}-{body.start + body.size - 1}"}
        return Call("get_object", it | self.load.feature.reads | wanted, receives=body, expects=self.load.feature.shows)

    def read_back(self) -> int:
        if self.number == 0:
            self.unmeasured().download(self.new())
        return self.load.count


def create_bucket(turn: Turn) -> None:
    turn.send([Call("create_bucket", {"Bucket": turn.bucket})])
    if turn.load.feature.is_versioned:
        turn.send([Call("put_bucket_versioning", {"Bucket": turn.bucket, "VersioningConfiguration": {"Status": "Enabled"}})])


def store(turn: Turn) -> int:
    return turn.upload(turn.stored())


def store_in_parts(turn: Turn) -> int:
    return turn.upload_in_parts(turn.stored())


def put(turn: Turn) -> int:
    turn.upload(turn.new())
    return turn.read_back()


def form(turn: Turn) -> int:
    turn.send([Call(FORM, it, turn.body) for it in turn.new()])
    return turn.read_back()


def multipart(turn: Turn) -> int:
    turn.upload_in_parts(turn.new())
    return turn.read_back()


def copy(turn: Turn) -> int:
    turn.send([Call("copy_object", it | turn.load.feature.writes | {"CopySource": source})
               for it, source in zip(turn.new(), turn.stored(), strict=True)])
    return turn.read_back()


def get(turn: Turn) -> int:
    return turn.download(turn.stored())


def get_cold(turn: Turn) -> int:
    turn.client.store.empty_cache()
    return get(turn)


def get_in_parts(turn: Turn) -> int:
    """By ranges, as the SDKs' transfer managers do."""
    turn.send([turn.range_of(it, part) for it in turn.stored() for part in turn.body.parts(turn.load.piece)])
    return turn.load.count


def get_ranges(turn: Turn) -> int:
    """Four of each object, which begin at no round offset."""
    step = (turn.load.size - turn.load.piece) // 5 | 1
    return len(turn.send([turn.range_of(it, Body(step * at, turn.load.piece)) for at in range(1, 5) for it in turn.stored()]))


def head(turn: Turn) -> int:
    return len(turn.send([Call("head_object", it, expects={"ContentLength": turn.load.size}) for it in turn.stored()]))


def listings(turn: Turn, operation: str, parameters: Fields, expects: Fields) -> int:
    return len(turn.send([Call(operation, {"Bucket": turn.bucket} | parameters, expects=expects)] * 2 * turn.load.streams))


def list_keys(turn: Turn) -> int:
    return listings(turn, "list_objects_v2", {"Prefix": "stored/", "Delimiter": "/"}, {"Contents": turn.load.count})


def list_folders(turn: Turn) -> int:
    return listings(turn, "list_objects_v2", {"Delimiter": "/"}, {"CommonPrefixes": 1})


def list_versions(turn: Turn) -> int:
    return listings(turn, "list_object_versions", {}, {"Versions": turn.load.count})


def delete(turn: Turn) -> int:
    store(turn.unmeasured())
    turn.send([Call("delete_object", it) for it in turn.stored()])
    return all_are_deleted(turn)


def delete_at_once(turn: Turn) -> int:
    store(turn.unmeasured())
    keys = [{"Key": it["Key"]} for it in turn.stored()]
    turn.send([Call("delete_objects", {"Bucket": turn.bucket, "Delete": {"Objects": keys}}, expects={"Deleted": len(keys)})])
    return all_are_deleted(turn)


def all_are_deleted(turn: Turn) -> int:
    turn.unmeasured().send([Call("list_objects_v2", {"Bucket": turn.bucket}, expects={"KeyCount": 0})])
    return turn.load.count


def put_tags(turn: Turn) -> int:
    return len(turn.send([Call("put_object_tagging", it | {"Tagging": {"TagSet": TAGS}}) for it in turn.stored()]))


def get_tags(turn: Turn) -> int:
    return len(turn.send([Call("get_object_tagging", it, expects={"TagSet": len(TAGS)}) for it in turn.stored()]))
