"""Claims and session tags in policies, the habits of usual providers, and providers that fail."""

import json
import urllib.parse

import pytest
from botocore.exceptions import ClientError
from calls import (
    ACCOUNT,
    client,
    error_of,
    everywhere,
    key_of,
    policy,
    refusal,
    role_arn,
    warnings_of,
)
from issuers import KeyServer
from lab import fetch, wait

WEB, TAG, TAGS = "sts:AssumeRoleWithWebIdentity", "sts:TagSession", "https://aws.amazon.com/tags"
READ = {"Action": "s3:GetObject", "Resource": "*"}


def equals(key, value, operator="StringEquals"):
    return {"Condition": {operator: {key: value}}}


def deny(key, value):
    return {"Effect": "Deny", **equals(key, value)}


def passes(call, *arguments, **named):
    try:
        call(*arguments, **named)
    except ClientError as error:
        assert error.response["Error"]["Code"] == "AccessDenied", error
        return False
    return True


class Role:
    """Trusts the subjects `job` and `ann` of an issuer, and may read. Its bucket has the same name."""

    def __init__(self, store, name, issuer):
        self.store, self.name, self.issuer = store, name, issuer
        self.provider = issuer.url.removeprefix("http://")
        self.iam, self.sts = client(store, "iam"), client(store, "sts")
        self.bearers = {"Principal": {"Federated": self.provider}, "Action": [WEB, TAG]}
        self.subjects = equals(f"{self.provider}:sub", ["job", "ann"])
        self.set_provider()
        self.iam.create_role(RoleName=name, AssumeRolePolicyDocument=policy(self.bearers | self.subjects))
        self.may(READ)

    def set_provider(self, flags=""):
        self.store.admin(f"iam oidc-provider set {self.issuer.url} --audience holdfast {flags}")

    def trust(self, *statements):
        document = policy(*[self.bearers | it for it in statements])
        return warnings_of(self.iam.update_assume_role_policy(RoleName=self.name, PolicyDocument=document))

    def may(self, *statements):
        self.iam.put_role_policy(RoleName=self.name, PolicyName="own", PolicyDocument=policy(*statements))

    def assume(self, userinfo=None, **claims):
        token = self.issuer.token("ES256", **claims)
        self.issuer.userinfo[token] = userinfo
        return key_of(self.sts.assume_role_with_web_identity(RoleArn=role_arn(self.name), RoleSessionName="run", WebIdentityToken=token))

    def chain(self, key, **tags):
        return key_of(client(self.store, "sts", key).assume_role(RoleArn=role_arn(self.name), RoleSessionName="next", **tags))

    def reads(self, key):
        return passes(client(self.store, "s3", key).get_object, Bucket=self.name, Key="a")


@pytest.fixture(scope="module")
def issuer():
    with KeyServer() as issuer:
        yield issuer


@pytest.fixture
def role(store, bucket, issuer):
    yield Role(store, bucket, issuer)
    store.s3.delete_bucket_policy(Bucket=bucket)
    store.admin(f"iam oidc-provider delete {issuer.url}")


def tagged(value, **more):
    return {TAGS: {"principal_tags": {"Team": [value]}, **more}}


def test_a_deny_on_a_claim_applies_in_trust_and_role_policies(role):
    own = role.provider
    for key, value, allowed, denied in [
        (f"{own}:email", "x@a", {"email": "y@a", "email_verified": True},
         [{"email": "x@a", "email_verified": True}, {"email": "y@a"}, {"email": "y@a", "email_verified": False}, {}]),
        (f"{own}:groups", "guests", {"groups": ["staff"]},
         [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}, {"groups": {"guests": {}}}]),
        (f"{own}:sub", "ann", {}, [{"sub": "ann"}]),
        (f"{own}/:sub", "ann", {}, [{"sub": "ann", "iss": f"http://{own}/"}]),
        ("jwt:deep", "x", {}, [{"deep": json.loads("[" * 125 + "]" * 125)}]),
        ("aws:PrincipalTag/team", "red", tagged("blue"), [tagged("red"), {f"{TAGS}/principal_tags/team": "red"}]),
    ]:
        tokens, expected = [allowed, *denied], [True] + [False] * len(denied)
        role.trust(role.subjects, deny(key, value) | {"Principal": {"Federated": f"{own}/"}})
        assert [passes(role.assume, **it) for it in tokens] == expected, key
        role.trust(role.subjects)
        role.may(READ, READ | deny(key, value))
        assert [role.reads(role.assume(**it)) for it in tokens] == expected, key


@everywhere
def test_claims_give_each_person_a_folder(store, role):
    variables = [f"{role.provider}:sub", "jwt:preferred_username", "jwt:email"]
    role.may({"Action": "s3:PutObject", "Resource": [f"arn:aws:s3:::{role.name}/${{{it}}}/*" for it in variables]})
    s3 = client(store, "s3", role.assume(sub="ann", preferred_username="j*", email="unverified"))
    assert [it for it in ["ann", "j*", "job", "unverified", ""] if passes(s3.put_object, Bucket=role.name, Key=f"{it}/x")] == ["ann", "j*"]


def test_neither_a_chained_role_nor_a_new_key_escapes_a_buckets_deny(store, role):
    role.trust(role.subjects, {"Principal": {"AWS": role_arn(role.name)}, "Action": "sts:AssumeRole"})
    role.may(READ, {"Action": "iam:CreateAccessKey", "Resource": "*"})
    role.iam.create_user(UserName=role.name)
    objects = READ | {"Principal": "*", "Resource": f"arn:aws:s3:::{role.name}/*"}
    store.s3.put_bucket_policy(Bucket=role.name, Policy=policy(objects | deny("jwt:team", "red")))
    assert [role.reads(role.chain(role.assume(team=it))) for it in ["red", "blue"]] == [False, True]
    iam = client(store, "iam", role.assume(team="red"))
    assert f"policy of bucket {role.name}" in refusal(iam.create_access_key, UserName=role.name)["Error"]["Message"]


def test_another_accounts_bucket_does_not_trust_the_claims(store, role):
    other, bucket = json.loads(store.admin(f"--json iam account create {role.name}")), f"{role.name}-other"
    owner, s3 = client(store, "s3", (other["access_key"], other["secret_key"])), client(store, "s3", role.assume())
    owner.create_bucket(Bucket=bucket)
    role.may({"Action": "s3:PutObject", "Resource": "arn:aws:s3:::*/${jwt:sub}"})
    for key, expected in [("*", True), ("${jwt:sub}", False)]:
        grant = {"Principal": {"AWS": ACCOUNT}, "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/{key}"}
        owner.put_bucket_policy(Bucket=bucket, Policy=policy(grant))
        assert passes(s3.put_object, Bucket=bucket, Key="job") == expected


@everywhere
def test_session_tags_need_their_action_and_only_transitive_ones_are_inherited(store, role):
    user, tags = store.new_user(role.name, ("sts:*", "*")), [{"Key": "Team", "Value": "blue"}, {"Key": "Branch", "Value": "refs/heads/main"}]
    account = {"Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}
    role.iam.tag_role(RoleName=role.name, Tags=[{"Key": "team", "Value": "red"}])
    role.may(READ | equals("aws:PrincipalTag/team", "blue"), {"Action": "sts:*", "Resource": "*"})
    role.trust(role.subjects | {"Action": WEB}, account)
    assert TAG in refusal(role.chain, key=user, Tags=tags)["Error"]["Message"]
    assert TAG in refusal(role.assume, **tagged("blue"))["Error"]["Message"]
    role.trust(role.subjects | {"Action": "sts:*"}, account | {"Action": "sts:*"})
    assert TAG in refusal(role.chain, key=user, Tags=tags)["Error"]["Message"]
    assert role.reads(role.assume(**tagged("blue"))) and not role.reads(role.chain(user))

    role.trust(role.subjects, account, account | {"Action": TAG} | equals("aws:RequestTag/team", "blue"),
               account | deny("aws:TagKeys", "Admin"), account | deny("sts:TransitiveTagKeys", "Branch"))
    plain, transitive = role.chain(user, Tags=tags), role.chain(user, Tags=tags, TransitiveTagKeys=["team"])
    assert role.reads(plain) and not role.reads(role.chain(plain)) and role.reads(role.chain(role.chain(transitive)))
    assert role.reads(role.chain(role.assume(**tagged("blue", transitive_tag_keys=["Team"]))))
    assert not passes(role.chain, store.new_user(f"{role.name}-2", ("sts:AssumeRole", "*")), Tags=tags)
    for refused in [{"Tags": tags[1:]}, {"Tags": [*tags, {"Key": "Admin", "Value": ""}]}, {"Tags": tags, "TransitiveTagKeys": ["branch"]}]:
        assert not passes(role.chain, user, **refused)
    assert error_of(role.chain, key=transitive, Tags=[{"Key": "TEAM", "Value": "red"}]) == "ValidationError"
    assert error_of(role.assume, **{TAGS: {"principal_tags": {"Team": ["blue", "red"]}}}) == "InvalidIdentityToken"


def test_subjects_can_be_named_by_the_claims_of_the_providers_settings(store, role):
    by_repository = equals(f"{role.provider}:repository_id", "7")
    assert "--subject-claim" in refusal(lambda: role.trust(by_repository))["Error"]["Message"]
    role.set_provider("--subject-claim repository_id --groups-claim realm_access.roles")
    role.trust(by_repository, equals(f"{role.provider}:realm_access.roles", "staff"))
    tokens = [{"repository_id": 7}, {"repository_id": 8}, {"realm_access": {"roles": ["x", "staff"]}}, {"groups": ["staff"]}]
    assert [passes(role.assume, **it) for it in tokens] == [True, False, True, False]
    store.admin(f"iam role update {role.name} --issuer {role.issuer.url} --group staff")
    assert [passes(role.assume, **it) for it in tokens] == [False, False, True, True]
    role.trust(equals(f"{role.provider}:groups", "staff"))
    assert [passes(role.assume, **it) for it in tokens] == [False, False, False, True]
    (store.folder / "claims.toml").write_text(f"""
        oidc_provider = [{{issuer = "{role.issuer.url}", audiences = ["holdfast"], groups_claim = "realm_access.roles"}}]
        role = [{{name = "{role.name}", issuer = "{role.issuer.url}", groups = ["staff"]}}]""")
    store.admin("apply claims.toml --yes")
    assert [passes(role.assume, **it) for it in tokens] == [False, False, True, True]


def test_a_deny_in_a_trust_policy_applies_or_gets_a_warning(role):
    arn = f"arn:aws:iam::{ACCOUNT}:oidc-provider/{role.provider}"
    for statement, warning in [
        (deny(f"{role.provider}:sub", "jo*"), "StringLike"),
        (deny(f"{role.provider}:sub", "job "), "white space"),
        (deny("sts:ExternalId", "xx"), "never matches"),
        ({"Effect": "Deny", "Principal": {"Federated": arn.replace(ACCOUNT, "111122223333")}}, "does not exist"),
        ({"Principal": {"Federated": "iam:8443/a"}} | equals("iam:8443/a:sub", "job"), "no provider"),
    ]:
        assert warning in role.trust(role.subjects, statement)
    with pytest.raises(ClientError, match="can never match.*Federated"):
        role.trust(role.subjects, {"Effect": "Deny", "Principal": {"AWS": ACCOUNT}, "Action": WEB})
    for provider, expected in [(arn, False), (f"{arn}/other", True)]:
        assert not role.trust(role.subjects, {"Action": TAG}, deny("aws:FederatedProvider", provider))
        assert passes(role.assume) == expected


def test_the_client_may_be_in_azp_and_must_be_accepted_among_several_audiences(role):
    role.trust({"Condition": {"StringEquals": {f"{role.provider}:sub": "job", f"{role.provider}:aud": "holdfast"}}})
    for aud, azp in [("account", "holdfast"), (None, "holdfast"), (["x", "holdfast"], "holdfast"), ("holdfast", "other")]:
        role.assume(aud=aud, azp=azp)
    for aud in ["account", ["x", "holdfast"]]:
        assert error_of(role.assume, aud=aud, azp="other") == "InvalidIdentityToken"


def test_userinfo_completes_a_token_and_its_failure_leaves_claims_unknown(role):
    role.set_provider("--userinfo")
    role.trust(role.subjects, deny("jwt:groups", "guests"))
    responses = [{"sub": "job", "groups": ["staff"]}, {"sub": "job", "groups": ["guests"]}, {"sub": "ann", "groups": ["staff"]}, None]
    assert [passes(role.assume, it) for it in responses] == [True, False, False, False]
    role.trust(equals("jwt:email", "x@a"))
    assert passes(role.assume, {"sub": "job", "email": "x@a", "email_verified": True})
    assert not passes(role.assume, {"sub": "job", "email": "y@a", "email_verified": True}, email="x@a")


def test_a_console_sign_in_has_the_groups_and_claims_of_userinfo(store, role):
    own = READ | {"Resource": f"arn:aws:s3:::{role.name}/${{jwt:preferred_username}}"}
    role.iam.create_policy(PolicyName=role.name, PolicyDocument=policy(own))
    role.set_provider(f"--console-client holdfast --group staff={role.name}")
    headers = {"Content-Type": "application/json", "X-Holdfast-Console": "1"}
    start = {"provider": role.provider, "redirect_uri": store.console}
    for name, expected in [("a", 200), ("b", 403)]:
        begun = json.loads(fetch(f"{store.console}api/providers", "POST", json.dumps(start).encode(), headers)[2])
        token = role.issuer.token(nonce=urllib.parse.parse_qs(begun["url"])["nonce"][0])
        role.issuer.userinfo[token] = {"sub": "job", "groups": ["staff"], "preferred_username": name}
        finish = json.dumps(start | {"code": token, "verifier": begun["verifier"]}).encode()
        status, signed_in, body = fetch(f"{store.console}api/session", "POST", finish, headers)
        assert status == 200, body
        cookie = {"Cookie": signed_in["Set-Cookie"].split(";")[0]}
        assert fetch(f"{store.console}api/s3?bucket={role.name}&key=a", "GET", None, headers | cookie)[0] == expected


@everywhere
def test_an_unreachable_provider_is_saved_with_a_warning_and_is_a_finding_until_it_responds(store):
    late = KeyServer()

    def findings():
        status = json.loads(store.admin("--json status || true"))
        return [it for it in status["findings"] if it["code"] == "identity-provider-failing" and late.url in str(it)]

    def warnings():
        return json.loads(store.admin(f"--json iam oidc-provider set {late.url} --audience holdfast")).get("warnings")

    client(store, "iam").create_open_id_connect_provider(Url=f"{late.url}/other", ClientIDList=["holdfast"])
    assert f"{late.url}/.well-known" in warnings()[0]
    wait("both findings", lambda: len(findings()) == 2)
    store.admin(f"iam oidc-provider delete {late.url}/other")
    with late:
        wait("the end of the findings", lambda: not findings())
        assert not warnings()
        store.admin(f"iam oidc-provider delete {late.url}")
