"""A Deny matches with the condition keys of AWS, and whatever the spelling of a name. An Allow stays as narrow as it is."""

import base64
import json
import ssl
import subprocess

import pytest
from botocore.exceptions import ClientError
from calls import (
    ACCOUNT,
    client,
    deny,
    everywhere,
    is_allowed,
    key_of,
    policy,
    role_arn,
    warnings_of,
)
from lab import ROOT, Serve, fetch
from lab.directories import OpenLdap, password_of
from minio.credentials import LdapIdentityProvider

EVERYTHING = {"Action": "*", "Resource": "*"}
KMS = {"ServerSideEncryption": "aws:kms"}
KEY_ID = "s3:x-amz-server-side-encryption-aws-kms-key-id"
MAIN = ["main", "alias/main", f"arn:aws:kms:us-east-1:{ACCOUNT}:key/main", "arn:aws:kms:eu-west-1:111122223333:alias/main"]


class User:
    """Has the path /eng/."""

    def __init__(self, store, name):
        self.iam, self.name = client(store, "iam"), name
        self.iam.create_user(UserName=name, Path="/eng/")
        key = self.iam.create_access_key(UserName=name)["AccessKey"]
        self.key = key["AccessKeyId"], key["SecretAccessKey"]
        self.s3 = client(store, "s3", self.key)

    def has(self, *statements):
        return warnings_of(self.iam.put_user_policy(UserName=self.name, PolicyName="own", PolicyDocument=policy(*statements)))

    def puts(self, key="new", **arguments):
        return is_allowed(self.s3.put_object, Bucket=self.name, Key=key, **arguments)

    def gets(self, key="a"):
        return is_allowed(self.s3.get_object, Bucket=self.name, Key=key)


@pytest.fixture
def user(store, bucket):
    user = User(store, bucket)
    user.has(EVERYTHING)
    yield user
    user.has(EVERYTHING)
    store.s3.delete_bucket_policy(Bucket=bucket)


def allow(**condition):
    return {**EVERYTHING, "Condition": condition}


def context(pairs):
    return {**KMS, "SSEKMSEncryptionContext": base64.b64encode(json.dumps(pairs).encode()).decode()}


def test_the_deny_by_address_from_the_manual_of_aws(user):
    for network, expected in [("192.0.2.0/24", False), ("127.0.0.0/8", True)]:
        assert not user.has(EVERYTHING, deny("*", NotIpAddress={"aws:SourceIp": network}, Bool={"aws:ViaAWSService": "false"}))
        assert user.gets() == expected


@everywhere
def test_the_requested_region_is_that_of_the_store(store, user):
    iam = client(store, "iam", user.key)
    for region, expected in [("eu-west-1", False), ("us-east-1", True)]:
        user.has(EVERYTHING, deny("*", StringNotEquals={"aws:RequestedRegion": region}))
        assert user.gets() == is_allowed(iam.get_user) == expected
        as_user = f"HOLDFAST_ACCESS_KEY={user.key[0]} HOLDFAST_SECRET_KEY={user.key[1]}"
        listed = store.shell(f"{as_user} holdfast admin --endpoint {store.admin_url} iam user list || true")
        assert (user.name in listed) == expected
        assert store.admin(f"iam explain --as {user.name} GetObject s3://{user.name}/a").startswith("allowed") == expected


def test_a_temporary_credential_has_no_second_factor(store, bucket, user):
    temporary, key = client(store, "s3", key_of(client(store, "sts", user.key).get_session_token())), "aws:MultiFactorAuthPresent"
    for statements, expected in [
        ([EVERYTHING], (True, True)),
        ([EVERYTHING, deny("*", Bool={key: "false"})], (True, False)),
        ([EVERYTHING, deny("*", Null={key: "true"})], (False, False)),
        ([allow(Null={key: "false"})], (False, False)),
    ]:
        user.has(*statements)
        assert (user.gets(), is_allowed(temporary.get_object, Bucket=bucket, Key="a")) == expected, statements


def test_the_server_sets_the_arn_in_the_encryption_context(bucket, user):
    forged = context({"aws:s3:arn": f"arn:aws:s3:::{bucket}/open"})
    assert user.puts("secret", **forged) and user.puts("open", **KMS)
    user.has(EVERYTHING, deny("kms:*", StringLike={"kms:EncryptionContext:aws:s3:arn": f"arn:aws:s3:::{bucket}/secret*"}))
    for key, expected in [("secret", False), ("open", True)]:
        assert user.gets(key) == user.puts(key, **forged) == expected
        assert is_allowed(user.s3.create_multipart_upload, Bucket=bucket, Key=key, **KMS) == expected
        assert is_allowed(user.s3.copy_object, Bucket=bucket, Key="copy", CopySource=f"{bucket}/{key}") == expected
        assert is_allowed(user.s3.rename_object, Bucket=bucket, Key="moved", RenameSource=f"{bucket}/{key}") == expected
    user.has(EVERYTHING, deny("kms:*", Null={"kms:EncryptionContextKeys": "true"}))
    assert user.puts(**context({"team": "a"})) and not user.puts(**KMS)


def test_a_kms_key_is_the_same_in_every_spelling(user):
    denies = [deny("s3:PutObject", StringEquals={KEY_ID: it}) for it in MAIN] + [deny("kms:*", it) for it in MAIN[2:]]
    for statement in [*denies, deny("s3:PutObject", ArnLike={KEY_ID: "arn:aws:kms:*:*:key/ma*"})]:
        assert not user.has(EVERYTHING, statement)
        assert [it for it in [*MAIN, "other"] if user.puts(**KMS, SSEKMSKeyId=it)] == ["other"], statement
    user.has(EVERYTHING, deny("s3:PutObject", StringNotLike={KEY_ID: "arn:aws:kms:*:key/main*"}))
    assert [it for it in [*MAIN, "other", "arn:aws:kms:r:key/main:key/other"] if user.puts(**KMS, SSEKMSKeyId=it)] == MAIN
    assert "matches nothing" in user.has({"Action": "s3:*", "Resource": "*"}, {"Action": "kms:*", "Resource": MAIN[3]})
    assert not user.puts(**KMS)


def test_only_a_deny_matches_a_principal_without_its_path(store, bucket, user):
    def put(**statement):
        return warnings_of(store.s3.put_bucket_policy(Bucket=bucket, Policy=policy({**deny("s3:PutObject"), **statement})))

    arn = f"arn:aws:iam::{ACCOUNT}:user/{bucket}"
    assert not put(Principal={"AWS": arn}) and not user.puts()
    assert not put(Principal="*", Condition={"ArnEquals": {"aws:PrincipalArn": arn}}) and not user.puts()
    assert "does not exist" in put(Principal={"AWS": arn + "x"}) and user.puts()
    assert f"user/eng/{bucket}" in put(NotPrincipal={"AWS": arn}) and not user.puts()
    user.has({"Action": "iam:UpdateUser", "Resource": "*"})
    assert "wrong path" in put(Effect="Allow", Principal={"AWS": arn}) and not user.puts()
    put(Principal={"AWS": arn})
    assert not is_allowed(client(store, "iam", user.key).update_user, UserName=bucket, NewUserName=bucket + "x")


def test_only_a_deny_resolves_the_name_of_a_role_or_user(store, bucket, user):
    trust, sts = policy({"Action": "sts:AssumeRole", "Principal": {"AWS": ACCOUNT}}), client(store, "sts", user.key)
    arn = user.iam.create_role(RoleName=bucket, Path="/eng/", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    for statements, expected in [
        ([EVERYTHING, deny("sts:*", role_arn(bucket[1:]))], True),
        ([EVERYTHING, deny("sts:*", role_arn(bucket))], False),
        ([EVERYTHING, deny("sts:*", arn)], False),
        ([{"Action": "sts:*", "Resource": role_arn(bucket)}], False),
        ([EVERYTHING, deny("*", StringEquals={"aws:username": bucket.upper()})], False),
        ([allow(StringEquals={"aws:username": bucket.upper()})], False),
    ]:
        assert not user.has(*statements)
        assert is_allowed(sts.assume_role, RoleArn=arn, RoleSessionName="run") == expected, statements


def test_an_impossible_resource_or_source_gets_a_warning(user):
    for statement, wrong, right in [
        (lambda it: deny("kms:*", f"arn:aws:kms:us-east-1:{it}:key/*"), "111122223333", ACCOUNT),
        (lambda it: deny("iam:*", f"arn:aws:iam::{ACCOUNT}:{it}/ann"), "users", "user"),
        (lambda it: deny("s3:*", StringLike={"s3:x-amz-copy-source": it}), "/films/*", "films/*"),
    ]:
        assert user.has(statement(wrong)) and not user.has(statement(right)), wrong


def test_only_a_deny_ignores_the_case_of_a_tag(user):
    tags = ["class=secret", "Class=secret", "class=open&CLASS=secret", "Class=open", "class=open", "other=secret"]
    assert all(user.puts(it, Tagging=it) for it in tags)
    for key, passes in [("s3:ExistingObjectTag/class", user.gets), ("s3:RequestObjectTag/class", lambda it: user.puts(Tagging=it))]:
        for statements, expected in [
            ([EVERYTHING, deny("s3:*", StringEquals={key: "secret"})], tags[3:]),
            ([EVERYTHING, deny("s3:*", StringNotEquals={key: "open"})], ["class=open"]),
            ([allow(StringEquals={key: "secret"})], ["class=secret"]),
        ]:
            user.has(*statements)
            assert list(filter(passes, tags)) == expected, statements
    user.has(EVERYTHING, deny("s3:*", **{"ForAnyValue:StringEquals": {"s3:RequestObjectTagKeys": "clasS"}}))
    assert [it for it in tags if user.puts(Tagging=it)] == ["other=secret"]


@everywhere
def test_the_tags_of_a_bucket_deny_and_never_allow(store, bucket, user):
    user.has(EVERYTHING, deny("s3:*", StringEquals={"aws:ResourceTag/stage": "live"}))
    assert user.gets()
    store.s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "stage", "Value": "live"}]})
    assert not user.gets()
    assert "only make a Deny apply" in user.has(allow(StringEquals={"aws:ResourceTag/stage": "live"}))
    assert not user.gets()


def test_the_tags_of_a_new_bucket(user):
    user.has(EVERYTHING, deny("s3:CreateBucket", StringEquals={"aws:RequestTag/stage": "live"}))
    for stage, expected in [("live", False), ("test", True)]:
        tags = {"Tags": [{"Key": "stage", "Value": stage}]}
        assert is_allowed(user.s3.create_bucket, Bucket=f"{user.name}-{stage}", CreateBucketConfiguration=tags) == expected


def test_a_storage_class_in_any_spelling(user):
    for denied, sent in [("standard", "STANDARD"), ("STANDARD_IA", "standard-ia")]:
        assert not user.has(EVERYTHING, deny("s3:PutObject", StringEquals={"s3:x-amz-storage-class": denied}))
        assert not user.puts(StorageClass=sent) and user.puts(StorageClass="GLACIER")
    assert "`GLACEIR`" in user.has(deny("s3:PutObject", StringEquals={"s3:x-amz-storage-class": ["DEFAULT", "GLACEIR"]}))
    assert "can only be" in user.has(deny("s3:PutObject", StringEquals={"s3:object-lock-mode": ["GOVERNANCE", "compliance"]}))


@pytest.fixture(scope="module")
def empty_store():
    """A user with a Deny may not create a role that would gain from other tests' policies."""
    with Serve() as store:
        yield store


@pytest.mark.parametrize("store", ["empty_store"], indirect=True)
@pytest.mark.parametrize("kind", ["User", "Role", "Policy"])
def test_the_tags_of_iam_calls(store, user, kind):
    iam, name = client(store, "iam", user.key), f"{user.name}-x"
    create, get, tag, untag = (getattr(iam, f"{it}_{kind.lower()}") for it in ["create", "get", "tag", "untag"])
    new = {f"{kind}Name": name} | {
        "User": {}, "Policy": {"PolicyDocument": policy(EVERYTHING)},
        "Role": {"AssumeRolePolicyDocument": policy({"Action": "sts:AssumeRole", "Principal": {"AWS": ACCOUNT}})}}[kind]
    at = {"PolicyArn": f"arn:aws:iam::{ACCOUNT}:policy/{name}"} if kind == "Policy" else {f"{kind}Name": name}
    live, test = ([{"Key": "Stage", "Value": it}] for it in ["live", "test"])
    assert not user.has(EVERYTHING, deny([f"iam:Create{kind}", f"iam:Tag{kind}"], StringEquals={"aws:RequestTag/stage": "live"}),
                        deny(f"iam:Untag{kind}", **{"ForAnyValue:StringEquals": {"aws:TagKeys": "stage"}}),
                        deny(f"iam:Get{kind}", StringEquals={"aws:ResourceTag/stage": "live"}))
    assert not is_allowed(create, **new, Tags=live) and is_allowed(create, **new, Tags=test)
    assert not is_allowed(tag, **at, Tags=live) and is_allowed(tag, **at, Tags=test)
    assert not is_allowed(untag, **at, TagKeys=["Stage"]) and is_allowed(untag, **at, TagKeys=["other"])
    assert is_allowed(get, **at)
    getattr(user.iam, f"tag_{kind.lower()}")(**at, Tags=live)
    assert not is_allowed(get, **at)


def test_the_version_of_tls(tmp_path, monkeypatch):
    certificate, key = str(tmp_path / "cert"), str(tmp_path / "key")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=test", "-addext",
                    "subjectAltName=IP:127.0.0.1", "-out", certificate, "-keyout", key], check=True, capture_output=True)
    monkeypatch.setenv("AWS_CA_BUNDLE", certificate)
    with Serve(environment={"HOLDFAST_TLS_CERT": certificate, "HOLDFAST_TLS_KEY": key}) as store:
        store.s3.create_bucket(Bucket="films")
        store.s3.put_bucket_policy(Bucket="films", Policy=policy({**deny("s3:*", NumericLessThan={"s3:TlsVersion": 1.3}), "Principal": "*"}))
        url = client(store, "s3").generate_presigned_url("list_objects_v2", {"Bucket": "films"})
        for version, status in [(ssl.TLSVersion.TLSv1_2, 403), (ssl.TLSVersion.TLSv1_3, 200)]:
            tls = ssl.create_default_context(cafile=certificate)
            tls.maximum_version = version
            assert fetch(url, tls=tls)[0] == status


def listed_keys():
    lines = (ROOT / "identity/src/policy/check/keys.txt").read_text().splitlines()
    keys = [word.split("=")[0] for line in lines if not line.startswith(("#", "[")) for word in line.split()]
    return [it + "sub" if it.endswith(("/", ":")) else it for it in keys]


@pytest.fixture
def directory_key(store):
    """The session of an administrator from an LDAP directory."""
    with OpenLdap() as ldap:
        ldap.add_group("admins", ldap.add_person("ann"))
        store.admin(f"iam ldap set {ldap.url} {ldap.options(store.folder)} --group admins=admin")
        key = LdapIdentityProvider(store.s3_url, "ann", password_of("ann")).retrieve()
        yield key.access_key, key.secret_key, key.session_token
        store.admin("iam ldap delete")


def test_every_condition_key_is_supplied_or_reported(store, bucket, user, provider, directory_key):
    """A Deny on the presence of a key must get a warning, or refuse one of the requests below."""
    tags, root, s3 = [{"Key": "sub", "Value": "x"}], user.iam, user.s3
    root.tag_user(UserName=bucket, Tags=tags)
    store.s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": tags})
    store.s3.put_object(Bucket=bucket, Key="a", Tagging="sub=x")
    store.admin(f"iam oidc-provider set {provider.url} --audience holdfast")
    issuer = provider.url.split("://")[1]
    trust = policy({"Action": ["sts:AssumeRole", "sts:TagSession"], "Principal": {"AWS": ACCOUNT}},
                   {"Action": "sts:*", "Principal": {"Federated": issuer}, "Condition": {"StringEquals": {f"{issuer}:sub": "job"}}})
    assert not warnings_of(root.create_role(RoleName=bucket, AssumeRolePolicyDocument=trust, Tags=tags))
    root.put_role_policy(RoleName=bucket, PolicyName="own", PolicyDocument=policy(EVERYTHING))
    role = {"RoleArn": role_arn(bucket), "RoleSessionName": "run"}
    person = client(store, "s3", key_of(client(store, "sts").assume_role_with_web_identity(**role, WebIdentityToken=provider.token("job"))))
    employee = client(store, "s3", key_of(client(store, "sts", directory_key).assume_role(**role)))
    sts, iam, with_headers = (client(store, it, user.key) for it in ["sts", "iam", "s3"])
    headers = {"Referer": "x", "x-holdfast-commit": "async", "x-holdfast-read": "strong"}
    with_headers.meta.events.register("before-call", lambda params, **_: params["headers"].update(headers))
    at = {"Bucket": bucket, "Key": "a"}
    grants = {f"Grant{it}": "id=x" for it in ["Read", "Write", "ReadACP", "WriteACP", "FullControl"]}

    def status(call, **arguments):
        try:
            return call(**arguments)["ResponseMetadata"]["HTTPStatusCode"]
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"]

    # Rights are checked first, so a request need not be valid.
    requests = [
        lambda: status(with_headers.get_object, **at, VersionId="null", IfMatch="x", IfNoneMatch="y"),
        lambda: status(s3.put_object, Bucket=bucket, Key="b", SSEKMSKeyId="main", BucketKeyEnabled=True, **context({"sub": "x"})),
        lambda: status(s3.copy_object, **at, CopySource=f"{bucket}/none", MetadataDirective="COPY", TaggingDirective="REPLACE",
                       Tagging="sub=x", StorageClass="STANDARD", WebsiteRedirectLocation="/", ACL="private", SSECustomerAlgorithm="AES256",
                       ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate="2099-01-01", ObjectLockLegalHoldStatus="ON"),
        lambda: status(s3.list_objects_v2, Bucket=bucket, Prefix="a", Delimiter="/", MaxKeys=1),
        lambda: status(s3.put_bucket_acl, Bucket=bucket, **grants),
        lambda: status(s3.create_bucket, Bucket=bucket, ObjectOwnership="ObjectWriter", CreateBucketConfiguration={"LocationConstraint": "x"}),
        lambda: fetch(s3.generate_presigned_url("get_object", at))[0],
        lambda: status(person.get_object, **at),
        lambda: status(employee.get_object, **at),
        lambda: status(sts.assume_role, **role, ExternalId="xx", Tags=tags, TransitiveTagKeys=["sub"]),
        lambda: status(iam.detach_user_policy, UserName="no-such-user", PolicyArn="arn:aws:iam::aws:policy/IAMFullAccess"),
    ]
    assert 403 not in [request() for request in requests]
    keys, silent = listed_keys(), []
    for key in keys:
        statement = deny("*", Null={key: "false"})
        if not user.has(EVERYTHING, statement):
            root.put_role_policy(RoleName=bucket, PolicyName="own", PolicyDocument=policy(EVERYTHING, statement))
            silent += [] if any(request() == 403 for request in requests) else [key]
    assert len(keys) > 150 and not silent
