"""Roles and temporary credentials, with boto3 and the aws CLI."""

import json
import sys
import time

import httpx
import pytest
from calls import (
    ACCOUNT,
    client,
    error_of,
    everywhere,
    gateways,
    key_of,
    policy,
    refusal,
    role_arn,
)
from lab import fetch, wait

LIST_KEYS = """import time, boto3
session = boto3.Session(profile_name="job")
for _ in range(2):
    print(session.client("s3").list_objects_v2(Bucket="{bucket}")["KeyCount"], session.get_credentials().access_key)
    session.get_credentials()._advisory_refresh_timeout = 900
    time.sleep(1.1)"""


def create_role(store, name, *actions):
    """A role that may use the bucket of the same name, and the key of a user who may assume it."""
    store.admin(f"iam role create {name}")
    own = policy({"Action": actions, "Resource": [f"arn:aws:s3:::{name}", f"arn:aws:s3:::{name}/*"]})
    store.client("iam").put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=own)
    return store.new_user(name, ("sts:AssumeRole", role_arn(name)))


def assume(store, key, name, **options):
    return key_of(client(store, "sts", key).assume_role(RoleArn=role_arn(name), RoleSessionName="run", **options))


def test_boto3_and_the_cli_assume_a_role_from_a_profile_and_renew_it(store, bucket):
    key = create_role(store, bucket, "s3:ListBucket")
    # The CLI renews in the last 15 minutes, so after a second. The script makes boto3 do the same: it would wait for the last 5.
    (store.folder / bucket).write_text(f"""[profile me]
aws_access_key_id = {key[0]}
aws_secret_access_key = {key[1]}
[profile job]
role_arn = {role_arn(bucket)}
source_profile = me
duration_seconds = 900
""")
    (store.folder / "list.py").write_text(LIST_KEYS.format(bucket=bucket))
    settings = f"AWS_CONFIG_FILE={bucket} AWS_ENDPOINT_URL={store.s3_url}"
    first, second = (line.split() for line in store.shell(f"{settings} {sys.executable} list.py").splitlines())
    assert (first[0], second[0]) == ("1", "1") and first[1] != second[1]
    assert f"assumed-role/{bucket}/" in store.shell(f"{settings} aws --profile job sts get-caller-identity")
    time.sleep(1.1)
    store.admin(f"iam session revoke --role {bucket}")
    assert store.shell(f"{settings} aws --profile job s3 ls s3://{bucket}").endswith(" a\n")


@everywhere
def test_a_token_works_in_headers_urls_and_forms_until_it_is_revoked(store, bucket):
    session = assume(store, create_role(store, bucket, "s3:GetObject", "s3:PutObject"), bucket)

    def statuses(url, key):
        s3, target = client(store, "s3", key, url), {"Bucket": bucket, "Key": "a"}
        form = s3.generate_presigned_post(**target)
        try:
            in_header = s3.get_object(**target)["ResponseMetadata"]["HTTPStatusCode"]
        except s3.exceptions.ClientError as error:
            in_header = error.response["ResponseMetadata"]["HTTPStatusCode"]
        posted = httpx.post(form["url"], data=form["fields"], files={"file": b"new"}, timeout=120, trust_env=False)
        return in_header, fetch(s3.generate_presigned_url("get_object", target))[0], posted.status_code

    other = assume(store, store.new_user(f"{bucket}-2", ("sts:*", "*")), bucket)
    for url in gateways(store):
        assert statuses(url, session) == (200, 200, 204)
        for wrong in [session[:2], (*session[:2], other[2]), (*session[:2], session[2][:-2])]:
            assert min(statuses(url, wrong)) >= 400
    assert "revoked 1 " in store.admin(f"iam session revoke {session[0]}")
    for url in gateways(store):
        assert min(statuses(url, session)) >= 400
        assert statuses(url, other) == (200, 200, 204)


@everywhere
def test_an_expired_token_is_named_as_such(store, bucket):
    response = client(store, "sts").get_session_token(DurationSeconds=1)
    wait("the expiry", lambda: time.time() > response["Credentials"]["Expiration"].timestamp() + 0.1)
    s3, target = client(store, "s3", key_of(response)), {"Bucket": bucket, "Key": "a"}
    assert error_of(s3.get_object, **target) == "ExpiredToken"
    assert b"<Code>ExpiredToken<" in fetch(s3.generate_presigned_url("get_object", target))[2]
    assert error_of(client(store, "sts", key_of(response)).get_caller_identity) == "ExpiredToken"


def test_a_session_has_what_both_its_role_and_its_policy_allow(store, bucket):
    key = create_role(store, bucket, "s3:GetObject", "s3:ListBucket")
    narrow = assume(store, key, bucket, Policy=policy({"Action": ["s3:GetObject", "s3:PutObject"], "Resource": "*"}))
    s3 = client(store, "s3", narrow)
    assert s3.get_object(Bucket=bucket, Key="a")["Body"].read() == b"content"
    assert error_of(s3.list_objects_v2, Bucket=bucket) == error_of(s3.put_object, Bucket=bucket, Key="b") == "AccessDenied"
    assert store.admin(f"iam explain --as {narrow[0]} ListObjectsV2 s3://{bucket}").startswith("denied")
    assert store.admin(f"iam explain --as role:{bucket} ListObjectsV2 s3://{bucket}").startswith("allowed")
    # It can't leave its policy behind by getting another session.
    sts = client(store, "sts", narrow)
    assert error_of(sts.get_session_token) == "AccessDenied"
    assert error_of(sts.assume_role, RoleArn=role_arn(bucket), RoleSessionName="again") == "AccessDenied"
    store.admin(f"iam role delete-policy {bucket} own")
    assert error_of(s3.get_object, Bucket=bucket, Key="a") == "AccessDenied"


@everywhere
def test_sessions_end_with_their_key_or_role_and_do_not_come_back(store, bucket):
    key = create_role(store, bucket, "s3:ListBucket")
    is_valid = lambda session: fetch(client(store, "s3", session).generate_presigned_url("list_objects", {"Bucket": bucket}))[0] == 200
    first = assume(store, key, bucket)
    assert is_valid(first)
    store.admin(f"iam key disable {key[0]}")
    store.admin(f"iam key enable {key[0]}")
    second = assume(store, key, bucket)
    assert (is_valid(first), is_valid(second)) == (False, True)
    assert [it["access_key"] for it in json.loads(store.admin(f"--json iam session list --role {bucket}"))["sessions"]] == [second[0]]
    store.admin(f"iam role delete-policy {bucket} own")
    store.admin(f"iam role delete {bucket}")
    store.admin(f"iam role create {bucket}")
    store.admin(f"iam role attach {bucket} read-only")
    assert not is_valid(second)


def test_the_iam_api_manages_a_role_and_its_trust_policy_decides(store, name):
    iam, key = client(store, "iam"), store.new_user(name, ("sts:*", "*"))
    trust = policy({"Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole", "Condition": {"StringEquals": {"sts:ExternalId": "x1"}}})
    iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust, MaxSessionDuration=7200, Tags=[{"Key": "a", "Value": "b"}])
    role = iam.get_role(RoleName=name)["Role"]
    assert (role["Arn"], role["AssumeRolePolicyDocument"], role["MaxSessionDuration"]) == (role_arn(name), json.loads(trust), 7200)
    sts, asked = client(store, "sts", key), {"RoleArn": role["Arn"], "RoleSessionName": "run"}
    assert error_of(sts.assume_role, **asked) == "AccessDenied"
    assert "MaxSessionDuration" in refusal(sts.assume_role, **asked, ExternalId="x1", DurationSeconds=7201)["Error"]["Message"]
    identity = client(store, "sts", assume(store, key, name, ExternalId="x1")).get_caller_identity()
    assert identity["Arn"] == f"arn:aws:sts::{ACCOUNT}:assumed-role/{name}/run"
    iam.attach_role_policy(RoleName=name, PolicyArn="arn:aws:iam::aws:policy/AdministratorAccess")
    assert error_of(iam.delete_role, RoleName=name) == "DeleteConflict"
    variables = zip(["ACCESS_KEY", "SECRET_KEY", "SESSION_TOKEN"], assume(store, key, name, ExternalId="x1"))
    settings = " ".join(f"HOLDFAST_{variable}='{value}'" for variable, value in variables)
    assert name in store.shell(f"{settings} holdfast admin --endpoint {store.admin_url} iam role list")
    # Whoever writes a trust policy could name themselves in it.
    manager = client(store, "iam", store.new_user(f"{name}-2", ("iam:*", "*")))
    assert error_of(manager.update_assume_role_policy, RoleName=name, PolicyDocument=trust) == "AccessDenied"


def test_the_cluster_file_describes_roles_and_providers_and_survives_an_export(store, name, provider):
    text = f"""[[oidc_provider]]
issuer = "{provider.url}/realms/A"
audiences = ["holdfast"]
console_client = "console"
subject_claims = ["oid"]
userinfo = true
key_lifetime = "30d"
private_network = true
groups = {{ "/staff" = ["read-only"] }}

[[role]]
name = "{name}"
issuer = "{provider.url}/realms/A"
subjects = ["repo:acme/app:*"]
max_session = "2h"
policies = ["read-write"]
"""

    def apply(text):
        (store.folder / "cluster.toml").write_text(text)
        return [it["what"] for it in json.loads(store.admin("--json apply cluster.toml"))["changes"]]

    with pytest.raises(AssertionError, match="max_session must be from 1 to 12 hours"):
        apply(text.replace('"2h"', '"24h"'))
    assert len(apply(text)) == 3 and apply(text) == []
    (store.folder / "cluster.toml").write_text(text.replace('"30d"', '"7d"'))
    planned = store.admin("apply cluster.toml --dry-run")
    assert "key_lifetime_seconds" in planned and "/staff" not in planned
    assert apply(text.replace("acme/app", "acme/web").replace('["holdfast"]', '["sts"]')) == [
        f"set OpenID Connect provider {provider.url}/realms/A", f"set the trust policy of role {name}"]
    assert '"sts"' in store.admin(f"iam oidc-provider show {provider.url}/realms/A")
    assert "repo:acme/web:*" in store.admin(f"iam role show {name}")
    exported = store.admin("export")
    assert 'subject_claims = ["oid"]' in exported and "userinfo = true" in exported
    assert 'key_lifetime = "720h"' in exported and "private_network = true" in exported
    assert f"{provider.url}/realms/A" in exported and 'max_session = "2h"' in exported and apply(exported) == []


def test_no_session_name_lets_a_role_loosen_its_own_trust(store, bucket):
    iam, boss = client(store, "iam"), f"arn:aws:sts::{ACCOUNT}:assumed-role/{bucket}/boss"
    loose = {"Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}
    iam.create_role(RoleName=bucket, AssumeRolePolicyDocument=policy({**loose, "Condition": {"StringNotEquals": {"sts:RoleSessionName": "boss"}}}))
    iam.put_role_policy(RoleName=bucket, PolicyName="own", PolicyDocument=policy({"Action": "iam:UpdateAssumeRolePolicy", "Resource": "*"}))
    store.s3.put_bucket_policy(Bucket=bucket, Policy=policy({"Principal": {"AWS": boss}, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}))
    sts = client(store, "sts")
    own = client(store, "iam", key_of(sts.assume_role(RoleArn=role_arn(bucket), RoleSessionName="SESSION")))
    assert error_of(own.update_assume_role_policy, RoleName=bucket, PolicyDocument=policy(loose)) == "AccessDenied"
    assert error_of(sts.assume_role, RoleArn=role_arn(bucket), RoleSessionName="*") == "ValidationError"
    store.s3.delete_bucket_policy(Bucket=bucket)


@everywhere
def test_revoking_by_a_key_ends_its_sessions_in_other_accounts(store, name):
    other = json.loads(store.admin(f"--json iam account create {name}"))
    trust = policy({"Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"})
    arn = client(store, "iam", (other["access_key"], other["secret_key"])).create_role(RoleName="guest", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    key = store.new_user(name, ("sts:AssumeRole", arn))
    session = client(store, "sts", key_of(client(store, "sts", key).assume_role(RoleArn=arn, RoleSessionName="run")))
    assert session.get_caller_identity()["Account"] == other["account"]
    assert "revoked 1 " in store.admin(f"iam session revoke {key[0]}")
    refusal(session.get_caller_identity)
