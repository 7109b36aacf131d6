"""The rows of S3. A row's name lists its request, its features and its client."""

import urllib.parse
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from . import loads
from .clients import Client, Fast, Sdk
from .loads import MIB, Feature, Load, Turn

KIB = 1 << 10
CLIENTS: dict[str, Callable[..., Client]] = {"boto3": Sdk, "curl": Fast}
PLAIN = Feature()
SSE_S3 = Feature("SSE-S3", writes={"ServerSideEncryption": "AES256"}, shows={"ServerSideEncryption": "AES256"})
OWN_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
SSE_C = Feature("SSE-C", writes=OWN_KEY, reads=OWN_KEY, shows={"SSECustomerAlgorithm": "AES256"})
TAGGED = Feature("tags", writes={"Tagging": urllib.parse.urlencode({it["Key"]: it["Value"] for it in loads.TAGS})})
VERSIONED = Feature("versioning", is_versioned=True)
CHECKSUMS = [Feature(name, writes={"ChecksumAlgorithm": name}, is_in_minio=is_in_minio)
             for names, is_in_minio in [("CRC32 CRC32C CRC64NVME SHA1 SHA256", True), ("SHA512 XXHASH3 XXHASH64 XXHASH128", False)]
             for name in names.split()]


@dataclass(frozen=True)
class Row:
    """`prepare` runs once, before any drive is lost."""

    request: str
    work: Callable[[Turn], int]
    load: Load
    prepare: Callable[[Turn], int] | None = None
    tls: bool = False
    lacks_drives: bool = False
    client: str = "curl"

    @property
    def name(self) -> str:
        words = [self.request, self.load.feature.name, "TLS" * self.tls, "without two drives" * self.lacks_drives, self.client]
        return ", ".join(filter(None, words))

    def written_bytes(self, turns: int) -> int:
        only_reads = self.prepare and self.work is not loads.copy
        return self.load.size * self.load.count * (1 if only_reads else turns)

    def halved(self) -> "Row":
        return replace(self, load=replace(self.load, count=max(self.load.count // 2, min(self.load.count, self.load.streams))))

    def tiny(self) -> "Row":
        """Two small objects, or one with the two smallest parts that S3 allows."""
        if self.work is loads.multipart or self.prepare is loads.store_in_parts:
            return replace(self, load=replace(self.load, size=5 * MIB + KIB, count=1, piece=5 * MIB))
        return replace(self, load=replace(self.load, size=min(self.load.size, 300 * KIB), count=2, piece=100 * KIB))


def large(mib: int, feature: Feature = PLAIN) -> Load:
    return Load(mib * MIB, max(4, 200 // mib // 4 * 4), feature=feature)


def small(feature: Feature = PLAIN, count: int = 400) -> Load:
    return Load(4 * KIB, count, streams=16, feature=feature)


def transfers(size: str, load: Load, tls: bool = False) -> Iterator[Row]:
    yield Row(f"PUT {size}", loads.put, load, tls=tls)
    yield Row(f"GET {size}", loads.get, load, loads.store, tls)


def large_objects() -> Iterator[Row]:
    yield from transfers("1 MiB", Load(MIB, 160, streams=8))
    yield from transfers("64 MiB", large(64))
    yield Row("GET 64 MiB, cold", loads.get_cold, large(64), loads.store)
    yield Row("multipart 256 MiB", loads.multipart, Load(256 * MIB, 1, piece=16 * MIB))
    for feature, tls in [(PLAIN, False), (PLAIN, True), (SSE_S3, False), (SSE_C, True)]:
        for mib in [23] if feature is SSE_C else [3, 23, 200]:
            yield from transfers(f"{mib} MiB", large(mib, feature), tls)
        one = replace(large(200, feature), count=1)
        yield Row("multipart 200 MiB", loads.multipart, one, tls=tls)
        yield Row("GET 200 MiB, in parts", loads.get_in_parts, one, loads.store_in_parts, tls)
        yield Row("range 8 MiB", loads.get_ranges, large(47, feature), loads.store, tls)
    for feature in CHECKSUMS:
        yield Row("PUT 23 MiB", loads.put, large(23, feature))
    for mib in [3, 23]:
        yield Row(f"form {mib} MiB", loads.form, large(mib))
    for feature in [PLAIN, SSE_S3]:
        yield Row("copy 23 MiB", loads.copy, large(23, feature), loads.store)
    yield Row("range 64 KiB", loads.get_ranges, replace(large(3), piece=64 * KIB), loads.store)
    # Objects differ in how many of their lost fragments are parity, so these rows have more of them.
    for mib, count in [(3, 64), (23, 24), (200, 6)]:
        yield Row(f"GET {mib} MiB", loads.get, Load(mib * MIB, count), loads.store, lacks_drives=True)
    yield Row("GET 200 MiB, in parts", loads.get_in_parts, Load(200 * MIB, 6), loads.store_in_parts, lacks_drives=True)


def small_objects() -> Iterator[Row]:
    for feature, tls in [(PLAIN, False), (PLAIN, True), (SSE_S3, False), (SSE_C, True), (VERSIONED, False)]:
        yield from transfers("4 KiB", small(feature), tls)
    yield from transfers("150 KiB", replace(small(), size=150 * KIB))
    yield Row("HEAD 4 KiB", loads.head, small(), loads.store)
    yield Row("PUT 4 KiB", loads.put, small(TAGGED))
    yield Row("form 4 KiB", loads.form, small())
    yield Row("copy 4 KiB", loads.copy, small(), loads.store)
    for feature in [PLAIN, VERSIONED]:
        yield Row("overwrite 4 KiB", loads.store, small(feature), loads.store)
        yield Row("DELETE 4 KiB", loads.delete, small(feature))
        yield Row("DELETE 4 KiB, in one request", loads.delete_at_once, small(feature))
    yield Row("PUT tags", loads.put_tags, small(), loads.store)
    yield Row("GET tags", loads.get_tags, small(replace(TAGGED, name="")), loads.store)
    yield Row("list keys", loads.list_keys, small(count=1000), loads.store)
    yield Row("list folders", loads.list_folders, small(count=1000), loads.store)
    yield Row("list versions", loads.list_versions, small(VERSIONED, 1000), loads.store)


def every_row(always_tls: bool) -> dict[str, Row]:
    rows = [replace(it, client=client, tls=it.tls or always_tls, load=replace(it.load, streams=4) if client == "boto3" else it.load)
            for it in [*large_objects(), *small_objects()] for client in CLIENTS]
    return {it.name: it for it in rows}
