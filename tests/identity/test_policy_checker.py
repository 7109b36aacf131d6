"""The policy checker in the APIs, the CLI, the cluster file, `explain` and the status."""

import contextlib
import json
import sqlite3

from calls import (
    ACCOUNT,
    client,
    deny,
    error_of,
    everywhere,
    policy,
    refusal,
    warnings_of,
)
from lab import Serve, wait

# With its valid action, only a bucket policy is refused for it.
TYPO, SUGGESTION = deny(["s3:DeleteObjects", "s3:RestoreObject"]), "did you mean `s3:DeleteObject`?"


def for_all(*statements):
    return policy(*({"Principal": "*", **it} for it in statements))


def findings(store, name):
    found = json.loads(store.admin("--json status"))["findings"]
    return [it for it in found if it["code"] == "access-policy-ineffective" and name in it["cause"]]


def apply(store, text, options=""):
    (store.folder / "file.toml").write_text(text)
    return store.admin(f"apply file.toml {options} 2>&1; echo exit $?")


def test_a_bucket_policy_with_an_invalid_deny_is_refused(store, bucket):
    put = store.s3.put_bucket_policy
    for statement, advice in [
        (TYPO, SUGGESTION),
        (deny("s3:*", Bool={"aws:SecureTransprot": "false"}), "did you mean `aws:SecureTransport`?"),
        ({**deny("s3:*"), "Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:users/ann"}}, "can't be a principal"),
    ]:
        error = refusal(put, Bucket=bucket, Policy=for_all(statement))["Error"]
        assert error["Code"] == "MalformedPolicy" and advice in error["Message"]
        output = apply(store, f"[[bucket]]\nname = '{bucket}'\naccess_policy = '{for_all(statement)}'")
        assert advice in output and "will be refused" in output and "exit 1" in output
    assert error_of(store.s3.get_bucket_policy, Bucket=bucket) == "NoSuchBucketPolicy"
    for statement, warning in [
        ({**TYPO, "Effect": "Allow", "Principal": {"AWS": ACCOUNT}}, SUGGESTION),
        (deny("s3:GetObjectTorrent"), "no request"),
        (deny("s3:*", f"arn:aws:s3:::{bucket}/é*\n"), "white space"),
    ]:
        assert warning in warnings_of(put(Bucket=bucket, Policy=for_all(statement)))
    assert not warnings_of(put(Bucket=bucket, Policy=for_all(deny("s3:DeleteObject"))))


@everywhere
def test_each_kind_of_policy_warns_when_saved_and_is_a_finding_until_corrected(store, bucket):
    iam, missing = client(store, "iam"), {"Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/no-such-user"}}
    iam.create_user(UserName=bucket)
    assert SUGGESTION in warnings_of(iam.put_user_policy(UserName=bucket, PolicyName="own", PolicyDocument=policy(TYPO)))
    trust = policy({"Action": "sts:AssumeRole", **missing})
    assert "does not exist" in warnings_of(iam.create_role(RoleName=bucket, AssumeRolePolicyDocument=trust))
    (store.folder / "limit.json").write_text(policy(deny("s3:*", f"arn:aws:s3:::X{bucket}/*")))
    assert "lower-case" in store.admin(f"iam key create --user {bucket} --policy limit.json 2>&1")
    file = f"""[[iam_policy]]\nname = '{bucket}'\ndocument = '{policy(TYPO)}'
        [[bucket]]\nname = '{bucket}'\naccess_policy = '{policy({**deny("s3:*"), **missing})}'"""
    assert SUGGESTION in apply(store, file, "--dry-run")
    for output in [apply(store, file), store.admin(f"iam explain --as {bucket} DeleteObject s3://{bucket}/a")]:
        assert output.count(SUGGESTION) == output.count("no-such-user` does not exist") == 1, output
    wait("five findings", lambda: [it["severity"] for it in findings(store, bucket)] == ["warning"] * 4 + ["info"])

    assert "warning" not in apply(store, file.replace("DeleteObjects", "DeleteObject").replace("no-such-user", bucket))
    iam.delete_role(RoleName=bucket)
    iam.delete_user_policy(UserName=bucket, PolicyName="own")
    iam.delete_access_key(UserName=bucket, AccessKeyId=iam.list_access_keys(UserName=bucket)["AccessKeyMetadata"][0]["AccessKeyId"])
    wait("no finding", lambda: not findings(store, bucket))


def test_warnings_reveal_users_only_to_a_caller_who_may_list_them(store, bucket):
    document = policy({**deny("s3:*"), "Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/no-such-user"}})
    for actions in [["s3:*"], ["s3:*", "iam:ListUsers"]]:
        s3 = client(store, "s3", store.new_user(f"{bucket}-{len(actions)}", (actions, "*")))
        assert bool(warnings_of(s3.put_bucket_policy(Bucket=bucket, Policy=document))) == ("iam:ListUsers" in actions)
    store.s3.delete_bucket_policy(Bucket=bucket)


def test_a_stored_invalid_deny_loads_and_can_be_put_again():
    stored = for_all(TYPO, deny("s3:PutObject"))
    with Serve() as store:
        store.s3.create_bucket(Bucket="films")
        store.s3.put_bucket_policy(Bucket="films", Policy=for_all(deny("s3:GetObject")))
        store.stop()
        with contextlib.closing(sqlite3.connect(store.folder / "data/metadata/holdfast.db")) as database, database:
            database.execute("UPDATE bucket_settings SET value = ? WHERE name = 'bucket_policy'", [stored])
        store.restart()
        assert store.keys("films") == [] and error_of(store.s3.put_object, Bucket="films", Key="a") == "AccessDenied"
        wait("a finding", lambda: findings(store, SUGGESTION))
        for document in [stored, json.dumps(json.loads(stored), indent=2), for_all(deny("s3:DeleteBucket"), TYPO)]:
            assert SUGGESTION in warnings_of(store.s3.put_bucket_policy(Bucket="films", Policy=document))
        store.admin("bucket publish films")
        assert error_of(store.s3.put_bucket_policy, Bucket="films", Policy=for_all(TYPO, deny("s3:PutObjects"))) == "MalformedPolicy"
