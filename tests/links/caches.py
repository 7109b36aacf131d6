"""A cache of a bucket in another store."""

import contextlib
import json
import random
import socket

from aws import INTERNAL_ERROR
from lab import wait
from stores import with_key

KIB, MIB = 1 << 10, 1 << 20


def caches(store):
    return {it["bucket"]: it for it in json.loads(store.admin("cache status --json"))["caches"]}


class Cache:
    """The bucket `name` in `store` is a cache of the new bucket `name` in `source`, inside `with`."""

    def __init__(self, store, source, name, options="--budget 1GiB"):
        self.store, self.source, self.name, self.options, self.objects = store, source, name, options, {}
        # A retry would hide a failed read.
        self.s3 = store.client("s3", retries={"total_max_attempts": 1}, max_pool_connections=16, read_timeout=300)

    def __enter__(self):
        self.source.s3.create_bucket(Bucket=self.name)
        with_key(self.store, f"cache create {self.name} --from {self.source.s3_url} KEY {self.options}")
        return self

    def __exit__(self, *_):
        self.store.admin(f"cache remove {self.name}")

    def put(self, key, size, **options):
        """Writes new bytes at the source."""
        self.objects[key] = random.randbytes(size)
        self.source.s3.put_object(Bucket=self.name, Key=key, Body=self.objects[key], **options)

    def fill(self, prefix, count, size):
        keys = [f"{prefix}{number:03}" for number in range(count)]
        for key in keys:
            self.put(key, size)
        return keys

    def read(self, key, first=None, last=None):
        wanted = {} if first is None else {"Range": f"bytes={first}-{last}"}
        return self.s3.get_object(Bucket=self.name, Key=key, **wanted)["Body"].read()

    def check(self, keys):
        for key in keys:
            assert self.read(key) == self.objects[key], key

    def status(self):
        return caches(self.store)[self.name]

    def await_objects(self, count):
        wait(f"{count} objects in the cache", lambda: self.status()["objects"] == count)

    def hit_share(self, keys):
        """Reads the keys. All earlier reads must have been counted."""
        def counts():
            status = self.status()
            return status["hits"], status["hits"] + status["misses"]

        hits, reads = counts()
        self.check(keys)
        wait("the counts", lambda: counts()[1] == reads + len(keys))
        return (counts()[0] - hits) / len(keys)

    def pin(self, prefix, options="--wait"):
        return self.store.shell(f"holdfast pin create s3://{self.name}/{prefix} --endpoint {self.store.s3_url} {options}")


def hang_up(request):
    request.connection.shutdown(socket.SHUT_RDWR)
    return INTERNAL_ERROR


@contextlib.contextmanager
def responding(aws, respond):
    """Gives the requests that the mock gets meanwhile."""
    aws.front.requests, aws.front.respond = [], respond
    try:
        yield aws.front.requests
    finally:
        aws.front.requests, aws.front.respond = [], lambda _: None
