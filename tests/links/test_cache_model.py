"""The source changes while clients read and the cache evicts. Each answer must be one that the source had during the read."""

import concurrent.futures
import os
import random
import threading
import time

import pytest
from aws import Aws
from botocore.exceptions import BotoCoreError, ClientError
from caches import KIB, Cache

SEED = int(os.environ.get("HOLDFAST_SEED", "1"))
KEYS = [f"key-{it}" for it in range(8)]
# Every object has several of the blocks that readers share.
SIZES = [300 * KIB, 300 * KIB, 400 * KIB + 1]
CHANGES = 24


class Source:
    """`states` has every content that each key has had, and None for its absence."""

    def __init__(self, aws, name):
        self.lock, self.bucket, self.states = aws.front.lock, aws.front.buckets[name], {it: [] for it in KEYS}

    def change(self, key, body):
        with self.lock:
            (self.bucket.put_object if body else self.bucket.delete_object)({"Key": key, "Body": body})
            self.states[key].append(body)

    def position(self, key):
        with self.lock:
            return len(self.states[key]) - 1


def read_and_check(cache, source, choices):
    key, first = choices.choice(KEYS), choices.choice([None, choices.randrange(min(SIZES))])
    last = first if first is None else first + choices.randrange(300 * KIB)
    began = source.position(key)
    try:
        answer = cache.read(key, first, last)
    except (BotoCoreError, ClientError) as error:
        answer = None if "NoSuchKey" in str(error) else error
    possible = source.states[key][began:source.position(key) + 1]
    if isinstance(answer, Exception):
        assert len(possible) > 1, f"the read of {key} failed, and the source did not change meanwhile: {answer}"
    else:
        is_possible = answer in [it and it[first:None if last is None else last + 1] for it in possible]
        assert is_possible, f"the source did not have this answer for {key}, bytes {first} to {last}"


def list_and_check(cache, source):
    began = {it: source.position(it) for it in KEYS}
    listed = {it["Key"]: it["Size"] for it in cache.s3.list_objects_v2(Bucket=cache.name).get("Contents", [])}
    for key in KEYS:
        assert listed.get(key) in [it and len(it) for it in source.states[key][began[key]:source.position(key) + 1]], key


@pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)
def test_only_answers_that_the_source_could_have_given(store, name):
    changes, has_ended = random.Random(SEED), threading.Event()
    with Aws() as aws, Cache(store, aws, name, "--budget 2MiB") as cache, concurrent.futures.ThreadPoolExecutor() as pool:
        source = Source(aws, name)

        def change(key, may_delete=True):
            source.change(key, None if may_delete and changes.random() < 0.2 else changes.randbytes(changes.choice(SIZES)))

        def change_inside_a_read(request):
            """A read that takes several requests can meet a change between them."""
            if request.command == "GET" and request.key and changes.random() < 0.05:
                change(request.key)

        def client(number):
            choices = random.Random(f"{SEED} {number}")
            while not has_ended.wait(0.05):
                if choices.random() < 0.1:
                    list_and_check(cache, source)
                else:
                    read_and_check(cache, source, choices)

        for key in KEYS:
            change(key, may_delete=False)
        aws.front.respond = change_inside_a_read
        clients = [pool.submit(client, it) for it in range(3)]
        try:
            for step in range(CHANGES):
                time.sleep(0.2)
                change(changes.choice(KEYS))
                if step % 6 == 5:
                    store.admin(f"cache update {name} --budget {'400KiB' if step % 12 == 11 else '2MiB'}")
        finally:
            has_ended.set()
        for it in clients:
            it.result()
        status = cache.status()
        assert status["hits"] and status["misses"], status
