"""Requests within the limits kill no process that has a memory cap, and every acknowledged write is kept."""

import os
import random
import re
import subprocess

import pytest
from crowd import Call, CappedCluster, CappedMachine, CappedServe, Crowd, with_md5
from lab import ROOT

SEED = int(os.environ.get("HOLDFAST_SEED", "1"))
# A test keeps this list equal to the router's table, so a new operation is drawn too.
OPERATIONS = [line.split() for line in (ROOT / "tests/model/operations.txt").read_text().splitlines()]
PART = random.Random(0).randbytes(5 << 20)
UPLOAD = PART[: 4 << 20]
PARTS = int(os.environ.get("HOLDFAST_TEST_PARTS", "2000"))
LONG_KEYS = [f"{it:04}".ljust(1024, "k") for it in range(1000)]
KEYS = "".join(f"<Object><Key>{it}</Key></Object>" for it in LONG_KEYS)
RULES = "".join(f"<Rule><ID>{number}</ID><Filter><Prefix>{key[:900]}</Prefix></Filter><Status>Enabled</Status>"
                "<Expiration><Days>900</Days></Expiration></Rule>" for number, key in enumerate(LONG_KEYS))
DOCUMENTS = {
    "DeleteObjects": f"<Delete>{KEYS}</Delete>".encode(),
    "GetObjects": f"<GetObjects>{KEYS}</GetObjects>".encode(),
    "PutBucketLifecycleConfiguration": f"<LifecycleConfiguration>{RULES}</LifecycleConfiguration>".encode(),
}
LONGEST_DOCUMENT = DOCUMENTS["DeleteObjects"].ljust(8 << 20)
MOST_ELEMENTS = b"<a>" + b"<b/>" * 65_000 + b"</a>"
MD5 = {it: with_md5(it) for it in [*DOCUMENTS.values(), LONGEST_DOCUMENT, MOST_ELEMENTS, UPLOAD, b""]}


class Story:
    """The bucket `full` has the largest pages and settings, and an object of many parts. Any request may change `scratch`."""

    def __init__(self, store):
        self.store, self.written, self.count = store, {}, 0
        root = Crowd(store, [store.key])
        root.in_turn(Call("PUT", f"/{it}") for it in ["full", "scratch", "kept"])
        keys = [self.new_key(it) for it in range(4)]
        self.crowd, self.bystander = Crowd(store, keys[:3]), Crowd(store, keys[3:])
        rules = DOCUMENTS["PutBucketLifecycleConfiguration"]
        root.in_turn([Call("PUT", "/full/part", PART), Call("PUT", "/scratch/keeps-the-bucket"), *(Call("PUT", f"/full/{it}") for it in LONG_KEYS)])
        root.concatenate("/full/parts", ["/full/part"] * PARTS)
        root.in_turn([Call("PUT", "/full?lifecycle", rules, MD5[rules])])

    def new_key(self, number):
        shown = self.store.admin(f"--json key create --description crowd-{number}")
        return tuple(re.search(f'"{it}": *"(.*?)"', shown)[1] for it in ["access_key", "secret_key"])

    def upload(self, stall=""):
        self.count += 1
        return Call("PUT", f"/kept/{self.count}", UPLOAD, stall=stall)

    def draw(self, chance, operation):
        name, method, path, *words = operation
        stall = chance.choice(["", "", "response", "body"])
        if name == "PutObject":
            return self.upload(stall)
        body = DOCUMENTS.get(name, b"")
        if method in ["PUT", "POST"] and "x-amz-copy-source" not in words:
            body = chance.choice([body or UPLOAD, body or MOST_ELEMENTS, LONGEST_DOCUMENT])
        is_read = method in ["GET", "HEAD"] or name == "GetObjects"
        path = path.replace("bucket", "full" if is_read else "scratch").replace("key", "parts")
        query = "&".join(f"{it}={2 if it in ['list-type', 'partNumber'] else ''}" for it in words if it != "x-amz-copy-source")
        headers = MD5[body] | {it: "/full/part" for it in words if it == "x-amz-copy-source"}
        return Call(method, f"{path}?{query}".rstrip("?"), body, headers, "response" if name == "GetObject" else stall)

    def load(self, name, calls, meanwhile=lambda: None):
        statuses = self.crowd.at_once(calls, meanwhile)
        self.store.assert_alive(f"{name} {dict(statuses)}")
        self.written |= {it.target: it.body for it in calls if it.target.startswith("/kept/") and it.status == 200}
        return statuses

    def check_writes(self):
        calls = [Call("GET", it, headers={"range": "bytes=-1000"}) for it in self.written]
        assert calls and self.bystander.in_turn(calls, 4) == [it[-1000:] for it in self.written.values()]


@pytest.mark.parametrize("kind", [CappedServe, CappedCluster if SEED % 4 in [1, 2] else CappedMachine])
def test_crowds_at_the_limits(kind):
    """The seed also decides the shape of the cluster, and which of the two has TLS."""
    tls = (kind is CappedServe) == (SEED % 2 == 1)
    with kind(tls=tls, **({"peers": "certs"} if kind is CappedCluster and tls else {})) as store:
        story = Story(store)
        store.assert_alive("the preparation")
        # More than the limit of requests, beside which another key is still served.
        downloads = [Call("GET", "/full/parts", stall="response") for _ in range(300)]
        assert story.load("slow downloads", downloads, lambda: story.bystander.in_turn([Call("HEAD", "/full/part")]))[200]
        for body, count in [(DOCUMENTS["DeleteObjects"], 300), (LONGEST_DOCUMENT, 100)]:
            assert story.load("batch deletes", [Call("POST", "/scratch?delete", body, MD5[body]) for _ in range(count)])[200]
        assert story.load("slow listings", [Call("GET", "/full?list-type=2", stall="response") for _ in range(600)])[200]
        story.crowd.stalled_http2(Call("GET", "/full?list-type=2"), 8, lambda: store.assert_alive("listings over HTTP/2"))
        story.crowd.stalled_http2(Call("GET", "/full/part"), 400, lambda: store.assert_alive("downloads over HTTP/2"))
        rules = DOCUMENTS["PutBucketLifecycleConfiguration"]
        assert story.load("rules", [Call("PUT", "/scratch?lifecycle", rules, MD5[rules]) for _ in range(6)]
                          + [Call("GET", "/full?lifecycle") for _ in range(60)])[200]
        assert story.load("uploads", [story.upload() for _ in range(400)])[200]

        print(f"seed {SEED}")
        chance = random.Random(SEED)
        story.load("every operation", [story.draw(chance, it) for it in OPERATIONS * 3])
        for _ in range(2):
            few = chance.sample(OPERATIONS, 6)
            story.load(" ".join(it[0] for it in few), [story.draw(chance, chance.choice(few)) for _ in range(300)])
        story.check_writes()


def test_too_little_memory_is_refused_with_the_figure():
    store = CappedServe(cap_mib=128)
    try:
        for role in ["serve", "gateway", "worker", "storage-node"]:
            done = subprocess.run([store.binary, role], cwd=store.folder, capture_output=True, text=True, timeout=60, check=False)
            assert done.returncode == 1 and "only 128 MiB of memory, and needs at least 192 MiB" in done.stderr
    finally:
        store.close()
