"""The bytes that cross a link of 80 ms when the far region computes. `pytest -s` prints each ratio."""

import concurrent.futures
import io
import json
import os
import pathlib
import signal
import subprocess
import tempfile
import time

import pytest
from boto3.s3.transfer import TransferConfig
from lab import wait
from lab.wan import EAST, WEST, Link, Network, TwoRegions

MIB = 1 << 20
PARTS = TransferConfig(multipart_threshold=8 * MIB, multipart_chunksize=8 * MIB)


class Lab:
    def __init__(self, network, cluster):
        self.network, self.cluster = network, cluster
        with network.on(WEST):
            self.west_urls = [cluster.gateways[WEST], *(cluster.start_gateway(f"extra{it}") for it in range(2))]
        self.east = cluster.client("s3", url=cluster.gateways[EAST], max_pool_connections=32)
        self.west = [cluster.client("s3", url=url, max_pool_connections=32) for url in self.west_urls]
        cluster.admin("policy create both --erasure 4+2 --region-copy us-east-1 --region-copy west")
        cluster.admin("policy create home --erasure 4+2 --copy-on-demand region=west,reads=never,budget=40MiB")
        cluster.admin("bucket create runs --policy both")
        cluster.admin("bucket create data --policy home")
        network.set(Link(round_trip_ms=80, mbit=400))

    def received(self):
        with self.network.on(WEST):
            lines = pathlib.Path("/proc/thread-self/net/dev").read_text().splitlines()
        return next(int(line.split(":")[1].split()[0]) for line in lines if line.split(":")[0].strip() == "wan")

    def ratio(self, what, before, size):
        ratio = (self.received() - before) / size
        print(f"\n{what}: {ratio:.2f}")
        return ratio

    def put(self, bucket, key, content):
        with self.network.on(EAST):
            self.east.upload_fileobj(io.BytesIO(content), bucket, key, Config=PARTS)

    def get(self, bucket, key, gateway=0):
        with self.network.on(WEST):
            return self.west[gateway % 3].get_object(Bucket=bucket, Key=key)["Body"].read()

    def is_copied(self, key):
        with self.network.on(EAST):
            return self.east.head_object(Bucket="runs", Key=key).get("ReplicationStatus") == "COMPLETED"

    def dataset(self, prefix, count=24, size=MIB):
        files = {f"{prefix}{number}": os.urandom(size) for number in range(count)}
        together(lambda key: self.put("data", key, files[key]), files)
        return files

    def epoch(self, files):
        assert together(lambda key: self.get("data", key, hash(key)), files, 8) == list(files.values())

    def pin(self, words, key=None):
        key = key or self.cluster.key
        environment = {**self.cluster.environment, "AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1],
                       "AWS_ENDPOINT_URL": self.west_urls[0]}
        with self.network.on(WEST):
            return subprocess.run(["sh", "-c", f"holdfast pin {words}"], env=environment, capture_output=True, text=True,
                                  timeout=120, check=False)

    def spool_files(self):
        return list(self.cluster.folder.glob("**/staging/spool-*"))

    def clear_spool(self):
        for file in self.spool_files():
            file.unlink(missing_ok=True)

    def used_budget(self):
        return json.loads(self.cluster.admin("replication status --json"))["on_demand"][0]["bytes"]


def together(work, items, threads=16):
    with concurrent.futures.ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, items))


@pytest.fixture(scope="module")
def lab():
    with tempfile.TemporaryDirectory() as folder:
        network = Network(pathlib.Path(folder))
        with TwoRegions(network) as cluster:
            yield Lab(network, cluster)


@pytest.mark.parametrize("in_parts", [False, True])
def test_sixteen_readers_and_the_copy_share_one_crossing(lab, in_parts):
    content, key, before = os.urandom(64 * MIB), f"step-{in_parts}", lab.received()
    if in_parts:
        lab.put("runs", key, content)
    else:
        with lab.network.on(EAST):
            lab.east.put_object(Bucket="runs", Key=key, Body=content)
    assert all(together(lambda reader: lab.get("runs", key, reader) == content, range(16)))
    wait("the copy", lambda: lab.is_copied(key))
    assert lab.ratio("16 readers", before, len(content)) <= 1.3


def test_eight_viewers_of_a_live_stream_share_one_crossing(lab):
    before, segments = lab.received(), [os.urandom(2 * MIB) for _ in range(8)]
    for number, segment in enumerate(segments):
        lab.put("runs", f"live/{number}.ts", segment)
        assert together(lambda viewer, key=f"live/{number}.ts": lab.get("runs", key, viewer), range(8)) == [segment] * 8
    wait("the copies", lambda: all(lab.is_copied(f"live/{it}.ts") for it in range(8)))
    assert lab.ratio("8 viewers", before, 16 * MIB) <= 1.3


def test_a_second_epoch_crosses_no_link(lab):
    files = lab.dataset("epochs/", 160, 110 << 10) | lab.dataset("epochs/large-", 16)
    time.sleep(1)
    before = lab.received()
    lab.epoch(files)
    lab.epoch(files)
    assert lab.ratio("two epochs", before, sum(map(len, files.values()))) <= 1.2


def test_a_copy_along_the_parts_reads_nothing(lab):
    content = os.urandom(64 * MIB)
    lab.put("data", "original", content)
    before = lab.received()
    with lab.network.on(WEST):
        lab.west[0].copy({"Bucket": "data", "Key": "original"}, "data", "copy", Config=PARTS)
    assert lab.ratio("copy", before, len(content)) < 0.02
    with lab.network.on(EAST):
        original, copy = (lab.east.get_object(Bucket="data", Key=key, ChecksumMode="ENABLED") for key in ["original", "copy"])
        # botocore verifies the checksum while it reads.
        assert (copy["ETag"], "ChecksumCRC64NVME" in copy, copy["Body"].read()) == (original["ETag"], True, content)


def test_parts_cross_before_the_upload_is_complete(lab):
    before, place = lab.received(), {"Bucket": "runs", "Key": "early"}
    with lab.network.on(EAST):
        place["UploadId"] = lab.east.create_multipart_upload(**place)["UploadId"]
        parts = [{"PartNumber": it, "ETag": lab.east.upload_part(**place, PartNumber=it, Body=os.urandom(8 * MIB))["ETag"]}
                 for it in range(1, 5)]
        assert json.loads(lab.cluster.admin("replication status --json"))["owed"] == []
        wait("the parts", lambda: lab.received() - before > 32 * MIB)
        lab.east.complete_multipart_upload(**place, MultipartUpload={"Parts": parts})
    wait("the copy", lambda: lab.is_copied("early"))
    assert lab.ratio("an upload in parts", before, 32 * MIB) <= 1.15


@pytest.mark.parametrize("fault", ["damaged", "deleted", "frozen"])
def test_a_broken_spool_changes_no_response(lab, fault):
    files = lab.dataset(f"{fault}/", 6)
    lab.epoch(files)
    assert lab.spool_files()
    node = next(it for it in lab.cluster.processes if "a1.toml" in it.args)
    if fault == "damaged":
        for file in lab.spool_files():
            file.write_bytes(bytes(MIB))
    elif fault == "deleted":
        lab.clear_spool()
    else:
        node.send_signal(signal.SIGSTOP)
    try:
        lab.epoch(files)
    finally:
        node.send_signal(signal.SIGCONT)


def test_a_pin_brings_a_prefix_and_keeps_it_within_the_budget(lab):
    first, second = lab.dataset("set-1/"), lab.dataset("set-2/")
    rights = [("holdfast:PinObjects", "arn:aws:s3:::data"),
              ("s3:ListBucket", "arn:aws:s3:::data", {"StringLike": {"s3:prefix": "set-*"}})]
    with lab.network.on(EAST):
        lab.cluster.s3_url = lab.cluster.gateways[EAST]
        key = lab.cluster.new_user("trainer", *rights)
    assert "AccessDenied" in lab.pin("create s3://data/epochs/", key).stderr
    assert "These have: us-east-1, west" in lab.pin("create s3://data/set-1/ --region mars", key).stderr
    assert "there is no object in s3://data/set-9/" in lab.pin("create s3://data/set-9/ --wait", key).stderr

    done = lab.pin(f"create s3://data/set-1/ --wait --region west --endpoint {lab.west_urls[1]}", key)
    assert (done.returncode, done.stdout[:50]) == (0, "west has all 24 objects of s3://data/set-1/, 24.0 "), done.stderr
    lab.clear_spool()
    before = lab.received()
    lab.epoch(first)
    assert lab.ratio("a pinned epoch", before, 24 * MIB) < 0.05

    refused = lab.pin("create s3://data/set-2/ --wait", key)
    assert refused.returncode == 1 and "needs 24.0 MiB of the budget" in refused.stderr
    assert "over-budget" in lab.cluster.admin("replication status")
    assert lab.pin("release s3://data/set-1/", key).returncode == 0
    assert lab.pin("create s3://data/set-2/ --wait", key).returncode == 0
    wait("the released copies", lambda: lab.used_budget() == 24 * MIB)
    lab.epoch(second)

    assert lab.pin("create s3://data/set-2/ --for 1s", key).returncode == 0
    wait("the expiry", lambda: lab.used_budget() == 0)
    assert lab.pin("list s3://data/set-", key).stdout == "no pins\n"
    lab.epoch(first | second)
