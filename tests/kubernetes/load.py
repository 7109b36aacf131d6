"""An S3 client that never retries, and checks every byte."""

import concurrent.futures
import contextlib
import itertools
import os
import random
import threading
import time

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from kubelets import CONTROL, PORT


def client(key, scheme="http", verify=None):
    config = Config(proxies={}, retries={"total_max_attempts": 1}, connect_timeout=15, s3={"addressing_style": "path"})
    s3 = boto3.client("s3", "us-east-1", endpoint_url=f"{scheme}://{CONTROL}:{PORT}", config=config, verify=verify,
                      aws_access_key_id=key[0], aws_secret_access_key=key[1])
    # A kept connection may be closed just when it is used again, which only a retry hides.
    s3.meta.events.register("before-send.s3", lambda request, **_: request.headers.update({"Connection": "close"}))
    return s3


class Load:
    def __init__(self, s3):
        self.s3, self.objects, self.numbers = s3, {}, itertools.count()

    def put(self, _=None):
        key, body = str(next(self.numbers)), os.urandom(random.choice([1000, 100_000]))
        self.s3.put_object(Bucket="films", Key=key, Body=body)
        self.objects[key] = body

    def get(self, key):
        assert self.s3.get_object(Bucket="films", Key=key)["Body"].read() == self.objects[key], key

    def each(self, request, items):
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            list(pool.map(request, items))

    def verify(self):
        self.each(self.get, list(self.objects))

    @contextlib.contextmanager
    def running(self, what, may_fail=False):
        stop, failures, began = threading.Event(), [], time.monotonic()
        writes = [began]

        def work():
            for count in itertools.count(step=2):
                if stop.wait(0.3):
                    return count
                start = time.monotonic()
                try:
                    self.put()
                    writes.append(time.monotonic())
                    self.get(random.choice(list(self.objects)))
                except (BotoCoreError, ClientError) as error:
                    failures.append(f"{time.strftime('%X')}, after {time.monotonic() - start:.1f} s: {error} ({error.__context__})")

        with concurrent.futures.ThreadPoolExecutor() as pool:
            # A single client that waits for a dead gateway would hide when writes resume.
            clients = [pool.submit(work) for _ in range(4 if may_fail else 1)]
            try:
                yield
            finally:
                stop.set()
        ended, requests = time.monotonic(), sum(it.result() for it in clients)
        pause = max(after - before for before, after in itertools.pairwise([*sorted(writes), ended]))
        print(f"{what}: {len(failures)} of {requests} requests failed in {ended - began:.0f} s; writes paused for {pause:.1f} s", *failures, sep="\n", flush=True)
        assert requests > 0 and (may_fail or failures == []), failures
