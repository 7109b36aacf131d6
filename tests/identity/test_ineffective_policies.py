"""A protection without effect is refused when it is saved. One that is stored or imported stays, and is a finding."""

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
    role_arn,
    warnings_of,
)
from lab import Serve, wait

BY_TAG = deny("s3:DeleteObject", StringEquals={"s3:ExistingObjectTag/keep": "yes"})


def findings(store, text):
    found = json.loads(store.admin("--json status"))["findings"]
    return [it["severity"] for it in found if it["code"] == "access-policy-ineffective" and text in it["cause"]]


def edit_database(store, statement):
    """Stores what an earlier release accepted."""
    store.stop()
    with contextlib.closing(sqlite3.connect(store.folder / "data/metadata/holdfast.db")) as database, database:
        assert database.execute(statement).rowcount == 1
    store.restart()


def test_a_trust_policy_must_name_the_whole_owner(provider):
    def assume(subject):
        token = provider.token(subject)
        return client(store, "sts").assume_role_with_web_identity(RoleArn=role_arn("release"), RoleSessionName="run", WebIdentityToken=token)

    own, other = "repo:acme@123/app@456:ref:refs/tags/v1", "repo:acme-other@7/app@8:ref:refs/tags/v1"
    with Serve() as store:
        store.admin(f"iam oidc-provider set {provider.url} --audience holdfast")
        create = f"iam role create release --issuer {provider.url} --subject"
        assert "other owners" in store.admin(f"{create} 'repo:acme*/app*' 2>&1; test $? = 1")
        store.admin(f"{create} 'repo:acme@123/app@456:ref:refs/tags/*'")
        assert assume(own) and error_of(assume, subject=other) == "AccessDenied"
        name = provider.url.removeprefix("http://")
        trust = policy({"Principal": {"Federated": name}, "Action": "sts:AssumeRoleWithWebIdentity",
                        "Condition": {"StringLike": {f"{name}:sub": "repo:acme*/app*"}}})
        error = refusal(client(store, "iam").update_assume_role_policy, RoleName="release", PolicyDocument=trust)["Error"]
        assert error["Code"] == "MalformedPolicyDocument" and "`repo:acme*/app*` also matches" in error["Message"]

        edit_database(store, "UPDATE iam_entities SET detail = replace(detail, 'acme@123/app@456', 'acme*/app*') WHERE kind = 'role'")
        assert assume(own) and wait("a finding", lambda: findings(store, "other owners")) == ["warning"]


def unescaped(document):
    return json.dumps(json.loads(document), ensure_ascii=False)


@everywhere
def test_every_kind_of_policy_refuses_a_deny_that_can_never_match(store, bucket):
    iam, objects = client(store, "iam"), f"arn:aws:s3:::{bucket}/"
    key = store.new_user(bucket, ("*", "*"))
    managed = iam.create_policy(PolicyName=bucket, PolicyDocument=policy(deny("s3:DeleteBucket")))["Policy"]["Arn"]
    iam.create_role(RoleName=bucket, AssumeRolePolicyDocument=policy({"Action": "sts:AssumeRole", "Principal": {"AWS": ACCOUNT}}))
    for statement, reason in [
        (BY_TAG, "can never match: a request for `s3:DeleteObject` does not have `s3:ExistingObjectTag/keep`"),
        (deny("s3:DeleteObject", f"{objects}* "), "remove the space"),
        (deny("s3:DeleteObject", f"{objects}my\u00a0films/*"), r"my\u00a0films/*` has an invisible character"),
        (deny("s3:DeleteObject", StringEquals={"aws:username": "ann\u200b"}), r"`ann\u200b` has an invisible character"),
    ]:
        own, shared = unescaped(policy(statement)), unescaped(policy(statement | {"Principal": "*"}))
        errors = [it["Error"] for it in [
            refusal(store.s3.put_bucket_policy, Bucket=bucket, Policy=shared),
            refusal(iam.put_user_policy, UserName=bucket, PolicyName="own", PolicyDocument=own),
            refusal(iam.create_policy, PolicyName=f"{bucket}-2", PolicyDocument=own),
            refusal(iam.create_policy_version, PolicyArn=managed, PolicyDocument=own),
            refusal(client(store, "sts", key).assume_role, RoleArn=role_arn(bucket), RoleSessionName="run", Policy=own)]]
        assert [it["Code"] for it in errors] == ["MalformedPolicy"] + ["MalformedPolicyDocument"] * 4
        assert all(reason in it["Message"] for it in errors), errors
        (store.folder / "limit.json").write_text(own)
        (store.folder / "file.toml").write_text(f"[[bucket]]\nname = '{bucket}'\naccess_policy = '{shared}'")
        for words in [f"iam key create --user {bucket} --policy limit.json", "apply file.toml"]:
            assert reason in store.admin(f"{words} 2>&1; test $? = 1")
    assert error_of(store.s3.get_bucket_policy, Bucket=bucket) == "NoSuchBucketPolicy"


def test_a_deny_for_aws_for_later_or_with_an_escape_is_accepted(store, bucket):
    for statement in [deny("s3:DeleteObject", StringEquals={"aws:SourceVpc": "vpc-1"}) | {"Principal": "*"},
                      deny("s3:DeleteObject") | {"Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:user/later"}}]:
        assert warnings_of(store.s3.put_bucket_policy(Bucket=bucket, Policy=policy(statement)))
    escaped = policy(deny("s3:DeleteObject", f"arn:aws:s3:::{bucket}/my\u00a0films/*") | {"Principal": "*"})
    assert not warnings_of(store.s3.put_bucket_policy(Bucket=bucket, Policy=escaped))
    store.admin(f"bucket publish {bucket}")
    assert r"my\u00a0films" in store.s3.get_bucket_policy(Bucket=bucket)["Policy"]
    assert error_of(store.s3.delete_object, Bucket=bucket, Key="my\u00a0films/a") == "AccessDenied"


def test_a_stored_deny_stays_and_is_a_finding():
    with Serve() as store:
        iam, place = client(store, "iam"), {"UserName": "ann", "PolicyName": "own"}
        iam.create_user(UserName="ann")
        iam.put_user_policy(**place, PolicyDocument=policy(deny("s3:DeleteObject", "arn:aws:s3:::films/my-films/*")))
        edit_database(store, "UPDATE iam_inline_policies SET document = replace(document, 'my-films', 'my\u00a0films')")
        assert wait("a finding", lambda: findings(store, "invisible character")) == ["warning"]
        stored = iam.get_user_policy(**place)["PolicyDocument"]["Statement"]
        iam.put_user_policy(**place, PolicyDocument=unescaped(policy(*stored, deny("s3:DeleteBucket"))))
        assert error_of(iam.put_user_policy, **place, PolicyDocument=policy(*stored, BY_TAG)) == "MalformedPolicyDocument"
