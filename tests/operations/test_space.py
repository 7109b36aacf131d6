"""`holdfast admin space` counts each byte under one kind, and its commands free that kind."""

import json
import re

from lab import wait
from lab.store import BareServe


def uses(store):
    return {it["kind"]: it for it in json.loads(store.admin("space --json"))["uses"]}


def await_sizes(store, **expected):
    wait(f"the sizes {expected}", lambda: {kind.replace("-", "_"): it["bytes"] for kind, it in uses(store).items() if it["bytes"]} == expected)


def advised(store, kind, **values):
    """The first command, with its placeholders filled in."""
    command = re.search("`holdfast admin (.+?)`", uses(store)[kind]["to_free"])[1]
    return re.sub("[A-Z]+", lambda it: values[it[0]], command)


def test_each_kind_is_counted_and_freed():
    with BareServe("[worker]\ngarbage_grace_seconds = 1\n") as store:
        store.wait_until_ready()
        s3 = store.s3
        for bucket in ["versioned", "films"]:
            s3.create_bucket(Bucket=bucket)
        s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        old, new = (s3.put_object(Bucket="versioned", Key="k", Body=bytes(size)) for size in [20_000, 10_000])
        upload = {"Bucket": "films", "Key": "open", "UploadId": s3.create_multipart_upload(Bucket="films", Key="open")["UploadId"]}
        s3.upload_part(**upload, PartNumber=1, Body=bytes(40_000))
        s3.put_object(Bucket="films", Key="kept", Body=bytes(80_000))
        store.admin("snapshot create films v1")
        s3.delete_object(Bucket="films", Key="kept")
        await_sizes(store, objects=10_000, old_versions=20_000, open_uploads=40_000, snapshots=80_000)
        assert re.search(r"old versions +19.5 KiB +versioned \(19.5 KiB\)", store.admin("space --count-all"))
        assert re.search("orphans +not counted.*\n\nSizes of.*\nThe drives", store.admin("space")) and "minio-files" not in uses(store)

        store.admin(f"metadata backup --to {store.folder}/backup")
        store.admin(advised(store, "snapshots", BUCKET="films", NAME="v1") + " --yes")
        s3.delete_object(Bucket="versioned", Key="k", VersionId=old["VersionId"])
        # A move frees nothing.
        s3.copy_object(Bucket="films", Key="moved", CopySource="versioned/k")
        s3.delete_object(Bucket="versioned", Key="k", VersionId=new["VersionId"])
        s3.abort_multipart_upload(**upload)
        await_sizes(store, objects=10_000, metadata_backups=140_000)
        backup = json.loads(store.admin("metadata backups list --json"))["backups"][0]
        store.admin(advised(store, "metadata-backups", ID=backup["id"]))
        await_sizes(store, objects=10_000)

        assert store.admin("snapshot list films") == "bucket films has no snapshots\n"
        store.admin("history set films --window 1h")
        assert re.search("TIME +history window +any second since 2", store.admin("snapshot list films"))
