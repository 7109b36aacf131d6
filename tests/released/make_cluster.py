#!/usr/bin/env python3
"""Writes a cluster with a release's binary, as a fixture for test_cluster.py.

    target/venv/bin/python tests/released/make_cluster.py BINARY tests/released/cluster-COMMIT.tar.xz

The fixture has a dump of PostgreSQL, the drives with their journal, and the `serve` at the other end of the cluster's links.
Nothing in it expires: peer credentials are created at each start. The dump has placeholders for addresses, so any ports will do.
"""

import functools
import json
import pathlib
import re
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

from lab import ROOT_KEY, BareCluster, BareServe, Database, free_port, wait

ZONES = {"n1": "a", "n2": "b", "n3": "c"}
SIZES = [0, 100, 70_000, 1_600_000]
ENABLED = {"Status": "Enabled"}


class ReleasedCluster(BareCluster):
    """Three nodes with two drives each, a worker and a gateway. `remote` is the other store."""

    def __init__(self, **options):
        super().__init__('[kms]\nkey_file = "kms-keys"', database=functools.partial(Database, standbys=0), **options)
        self.remote = BareServe(**options)

    def start_drives(self):
        """Starts the nodes and the other store. Returns their addresses by name."""
        self.remote.start(data=self.folder / "remote")
        self.remote.wait_until_ready()
        nodes = {name: f"127.0.0.1:{self.start_node(name, zone, 'us-east-1', 2)}" for name, zone in ZONES.items()}
        return nodes | {"remote": self.remote.s3_url.removeprefix("http://")}

    def start_worker(self):
        port = free_port()
        self.admin_url = self.url(port)
        self.start_role("worker", "w1", port)

    def close(self):
        self.remote.close()
        super().close()

    def dump(self, placeholders):
        """The database as SQL, with `<NAME>` for each value of `placeholders`."""
        dump = self.database.run("pg_dump", "--no-owner", self.database.url)
        for name, value in placeholders.items():
            dump = dump.replace(value, f"<{name}>")
        return dump

    def put(self, bucket, key, content, **options):
        return self.s3.put_object(Bucket=bucket, Key=key, Body=content, **options).get("VersionId")

    def is_replicated(self, key):
        return self.s3.head_object(Bucket="sent", Key=key)["ReplicationStatus"] == "COMPLETED"

    def versions(self, bucket):
        listed = self.s3.list_object_versions(Bucket=bucket)
        return [[str(it.get(field)) for field in ["Key", "VersionId", "IsLatest", "LastModified", "ETag", "Size"]]
                for it in listed.get("Versions", []) + listed.get("DeleteMarkers", [])]


def body(name, size=70_000):
    """Differs by name and size, and compresses well."""
    line = f"{name} of {size} bytes\n".encode()
    return (line * (size // len(line) + 1))[:size]


def create_versioned(store, bucket):
    store.s3.create_bucket(Bucket=bucket)
    store.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ENABLED)


def pause(store, worker):
    store.admin(f"worker pause {worker}")
    wait("the pause", lambda: any((it["name"], it["state"]) == (worker, "paused")
                                  for it in json.loads(store.admin("worker list --json"))["workers"]))


def fill_objects(store):
    store.s3.create_bucket(Bucket="plain")
    for size in SIZES:
        store.put("plain", str(size), body("plain", size), ContentType="text/x-test", Metadata={"a": "b"}, Tagging="c=d")
    create_versioned(store, "versions")
    ids = {name: store.put("versions", "doc", body(name)) for name in ["first", "second"]}
    store.s3.delete_object(Bucket="versions", Key="doc")
    return ids


def fill_identities(store):
    """The user reads through a group, writes through her own policy, and is denied one object. Returns her key."""
    key = store.new_user("ann", ("s3:PutObject", "arn:aws:s3:::home/*"), ("sts:AssumeRole", "*"))
    deny = {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::home/denied"}
    store.client("iam").put_user_policy(UserName="ann", PolicyName="deny",
                                        PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    for command in ["group create viewers", "group attach viewers read-only", "group add viewers ann",
                    "role create reader", "role attach reader read-only"]:
        store.admin(f"iam {command}")
    store.s3.create_bucket(Bucket="home")
    for name in ["allowed", "denied"]:
        store.put("home", name, name.encode())
    return key


def fill_kms(store):
    store.s3.create_bucket(Bucket="sealed")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "main"}}
    store.s3.put_bucket_encryption(Bucket="sealed", ServerSideEncryptionConfiguration={"Rules": [rule]})
    # Ciphertext does not compress, so these are small.
    store.put("sealed", "default", body("default", 5000))
    store.put("sealed", "named", body("named", 5000), ServerSideEncryption="aws:kms", SSEKMSKeyId="other",
              SSEKMSEncryptionContext="eyJ0ZWFtIjoiYSJ9")
    store.put("sealed", "sse-s3", body("sse-s3", 5000), ServerSideEncryption="AES256")


def fill_history(store):
    store.s3.create_bucket(Bucket="past")
    for key in ["same", "changed", "deleted"]:
        store.put("past", key, body(f"old {key}"))
    store.admin("snapshot create past v1")
    store.put("past", "changed", body("new changed"))
    store.s3.delete_object(Bucket="past", Key="deleted")
    store.admin("snapshot create past v2")
    store.put("past", "added", body("new added"))
    store.admin("fork create past v1 fork")
    store.s3.delete_object(Bucket="fork", Key="same")
    store.put("fork", "changed", body("own changed"))


def fill_links(store):
    """Leaves a link with a pending write, an import that is copied, and one that has copied nothing."""
    remote, key = store.remote, f"--allow-loopback --remote-access-key {ROOT_KEY[0]}"
    store.environment["HOLDFAST_REMOTE_SECRET_KEY"] = ROOT_KEY[1]
    create_versioned(store, "sent")
    create_versioned(remote, "received")
    store.admin(f"link add offsite --url {remote.s3_url} {key}")
    rule = ENABLED | {"Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::offsite/received"}}
    store.s3.put_bucket_replication(Bucket="sent", ReplicationConfiguration={"Role": "", "Rules": [rule]})
    store.put("sent", "delivered", body("delivered"))
    wait("the replica", lambda: store.is_replicated("delivered"))
    pause(store, "links")
    store.put("sent", "pending", body("pending"))

    for bucket in ["copied", "uncopied"]:
        remote.s3.create_bucket(Bucket=bucket)
        for name in ["same", "changed", "deleted"]:
            remote.s3.put_object(Bucket=bucket, Key=name, Body=body(f"old {name}"))
        store.admin(f"import start {bucket} --link {bucket} --from {remote.s3_url} {key}")
        if bucket == "copied":
            store.admin("import status --watch")
            pause(store, "import")
        store.put(bucket, "changed", body("own changed"))
        store.s3.delete_object(Bucket=bucket, Key="deleted")


def main(binary, packed):
    with ReleasedCluster(binary=binary) as store:
        (store.folder / "kms-keys").write_text(f"main:{'a' * 42}A=\nother:{'b' * 42}A=\n")
        addresses = store.start_drives()
        store.start_worker()
        for node in ZONES:
            store.admin(f"node add {node} --address {addresses[node]}")
        store.admin("policy update default --protect node")
        store.s3_url = store.start_gateway("g1")
        expected = {"versions": fill_objects(store), "user": fill_identities(store)}
        for fill in [fill_kms, fill_history, fill_links]:
            fill(store)
        expected["listings"] = {bucket: store.versions(bucket) for bucket in ["plain", "versions", "past", "fork"]}
        # The journal on the drives has no placeholders.
        expected["placeholders"] = addresses | {"folder": str(store.folder)}
        wait("the journal", lambda: "with all changes" in store.admin("status"))
        assert store.stop() == store.remote.stop() == 0

        dump = store.dump(expected["placeholders"])
        # Older versions of psql lack these two commands.
        (store.folder / "database.sql").write_text(re.sub(r"(?m)^\\(un)?restrict .*\n", "", dump))
        (store.folder / "expected.json").write_text(json.dumps(expected, indent=1))
        store.shell("tar --sort=name --owner=0 --group=0 --exclude='*.reserve' -cJf packed "
                    f"database.sql expected.json kms-keys remote {' '.join(ZONES)}")
        pathlib.Path(packed).write_bytes((store.folder / "packed").read_bytes())


if __name__ == "__main__":
    main(*sys.argv[1:])
