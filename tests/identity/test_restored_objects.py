"""A restore of a snapshot keeps later ACLs, tags and encryption."""

import json

from calls import everywhere, policy
from lab import fetch


@everywhere
def test_a_snapshot_restore_keeps_later_protections(store, name):
    s3, keys = store.s3, ["private", "encrypted", "deleted", "hidden", "edited", "retagged", "withdrawn", "replaced", "noncurrent"]
    keys += ["redacted", "redacted-version"]

    def put(key, body=b"old", **options):
        s3.put_object(Bucket=name, Key=key, Body=body, **options)

    def state():
        objects = {it: s3.get_object(Bucket=name, Key=it) for it in keys}
        return {key: (it["Body"].read(), it.get("ServerSideEncryption"), fetch(f"{store.s3_url}/{name}/{key}")[0])
                for key, it in objects.items()}

    s3.create_bucket(Bucket=name, ObjectOwnership="ObjectWriter")
    s3.delete_public_access_block(Bucket=name)
    for key in keys:
        put(key, ACL="public-read")
    s3.put_bucket_policy(Bucket=name, Policy=policy({"Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{name}/*",
                                                     "Condition": {"StringEquals": {"s3:ExistingObjectTag/public": "yes"}}}))
    put("retagged", Tagging="public=yes")
    store.admin(f"snapshot create {name} v1")
    put("retagged", b"new", Tagging="public=no")
    for key in ["private", "hidden"]:
        s3.put_object_acl(Bucket=name, Key=key, ACL="private")
    put("encrypted", b"new", ServerSideEncryption="AES256")
    put("edited", b"new", ACL="public-read")
    store.admin(f"snapshot create {name} v2")
    # No snapshot has these states.
    s3.put_object_acl(Bucket=name, Key="withdrawn", ACL="private")
    put("replaced", b"new")
    s3.put_object_acl(Bucket=name, Key="redacted", ACL="private")
    put("redacted", b"new", ACL="public-read")
    for key in ["deleted", "hidden", "withdrawn", "replaced"]:
        s3.delete_object(Bucket=name, Key=key)
    s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_acl(Bucket=name, Key="noncurrent", ACL="private")
    s3.delete_object(Bucket=name, Key="noncurrent")
    s3.put_object_acl(Bucket=name, Key="redacted-version", ACL="private")
    put("redacted-version", b"new", ACL="public-read")

    report = json.loads(store.admin(f"snapshot restore {name} v1 --yes --json; test $? = 1"))
    assert [(it["key"], "encrypted since" in it["reason"]) for it in report["skipped_keys"]] == [("encrypted", True)]
    public, private = (b"old", None, 200), (b"old", None, 403)
    assert state() == {"private": private, "encrypted": (b"new", "AES256", 403), "deleted": public, "hidden": private, "edited": public,
                       "retagged": private, "withdrawn": private, "replaced": private, "noncurrent": private,
                       "redacted": private, "redacted-version": private}
    store.admin(f"snapshot restore {name} v1 --old-access --yes")
    assert state() == dict.fromkeys(keys, public)
