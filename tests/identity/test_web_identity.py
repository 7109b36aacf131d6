"""AssumeRoleWithWebIdentity, with valid and invalid tokens."""

import base64
import json
import time

import pytest
from calls import (
    audit_text,
    client,
    error_of,
    event_of,
    everywhere,
    gateways,
    key_of,
    policy,
    refusal,
    role_arn,
)
from issuers import KeyServer
from joserfc import jwk


def trust(store, issuer, name, who="--subject job"):
    store.admin(f"iam oidc-provider set {issuer.url} --audience holdfast")
    store.admin(f"iam role create {name} --issuer {issuer.url} {who}")
    store.admin(f"iam role attach {name} read-only")


def exchange(store, name, url=None):
    sts = client(store, "sts", url=url)
    return lambda token: sts.assume_role_with_web_identity(RoleArn=role_arn(name), RoleSessionName="run", WebIdentityToken=token)


@everywhere
def test_the_cli_needs_only_a_token_file_and_a_new_signing_key_works_at_once(store, bucket, provider):
    trust(store, provider, bucket)
    old = provider.token("job")
    (store.folder / "token").write_text(f"{old}\n")
    settings = f"AWS_ROLE_ARN={role_arn(bucket)} AWS_WEB_IDENTITY_TOKEN_FILE=token AWS_ENDPOINT_URL={store.s3_url}"
    assert store.shell(f"env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY {settings} aws s3 cp s3://{bucket}/a -") == "content"
    provider.rotate_key()
    for url in gateways(store):
        response = exchange(store, bucket, url)(provider.token("job"))
        assert error_of(exchange(store, bucket, url), token=old) == "InvalidIdentityToken"
    s3 = client(store, "s3", key_of(response))
    assert event_of(store, s3.head_bucket(Bucket=bucket))["principal"]["subject"] == "job"
    assert not [it for it in [old, *key_of(response)[1:]] if it in audit_text(store)]
    store.admin(f"iam oidc-provider delete {provider.url}")
    assert error_of(s3.list_objects_v2, Bucket=bucket) in ["InvalidAccessKeyId", "InvalidToken"]


def test_only_the_named_subjects_and_groups_are_trusted(store, name, provider):
    trust(store, provider, name, "--subject 'repo:acme/app:*' --group staff")
    provider.add_user("ann", groups=["x", "staff"])
    provider.add_user("bob", groups=["staffer"])
    assume = exchange(store, name)
    for subject in ["repo:acme/app:ref:refs/heads/main", "ann"]:
        assert assume(provider.token(subject))["SubjectFromWebIdentityToken"] == subject
    for subject in ["repo:acme/app2:ref:x", "bob"]:
        assert error_of(assume, token=provider.token(subject)) == "AccessDenied"
    assert error_of(assume, token=provider.token("ann", audience="other")) == "InvalidIdentityToken"
    iam = client(store, "iam")
    [arn] = [it["Arn"] for it in iam.list_open_id_connect_providers()["OpenIDConnectProviderList"] if str(provider.port) in it["Arn"]]
    iam.add_client_id_to_open_id_connect_provider(OpenIDConnectProviderArn=arn, ClientID="other")
    assume(provider.token("ann", audience="other"))
    anyone = policy({"Principal": {"Federated": arn}, "Action": "sts:AssumeRoleWithWebIdentity"})
    assert "name the subjects" in refusal(iam.update_assume_role_policy, RoleName=name, PolicyDocument=anyone)["Error"]["Message"]


@pytest.fixture
def issuer():
    with KeyServer() as issuer:
        yield issuer


def encoded(value):
    return base64.urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip("=")


def test_issuer_audience_time_algorithm_and_signature_are_checked(store, name, issuer):
    trust(store, issuer, name)
    assume, now = exchange(store, name), int(time.time())
    for token in [*map(issuer.token, issuer.keys), issuer.token(aud=["x", "holdfast"])]:
        assume(token)
    head, claims, signature = issuer.token().split(".")
    public = jwk.OctKey.import_key(b"key " + issuer.keys["RS256"].as_der(private=False))
    invalid = {
        "forged": issuer.token(key=jwk.RSAKey.generate_key(2048)),
        "other claims": f"{head}.{claims}.{issuer.token(sub='x').split('.')[2]}",
        "alg none": f"{encoded({'alg': 'none'})}.{claims}.",
        "alg none, signed": f"{encoded({'alg': 'none', 'kid': 'RS256'})}.{claims}.{signature}",
        "HMAC": issuer.token("HS256", public),
        "audience": issuer.token(aud="other"),
        "no audience": issuer.token(aud=None),
        "issuer": issuer.token(iss=f"{issuer.url}/other"),
        "scheme": issuer.token(iss=issuer.url.replace("http", "https")),
        "no expiry": issuer.token(exp=None),
        "too early": issuer.token(nbf=now + 3600),
        "no subject": issuer.token(sub=None),
        "no token": "text",
    }
    assert {case: error_of(assume, token=it) for case, it in invalid.items()} == dict.fromkeys(invalid, "InvalidIdentityToken")
    assert error_of(assume, token=issuer.token(exp=now - 3600)) == "ExpiredTokenException"
    # Known keys outlast the provider's outage.
    issuer.__exit__()
    assume(issuer.token())
    assert error_of(assume, token=invalid["forged"]) == "IDPCommunicationError"


def test_a_deny_applies_to_nested_claims_in_any_spelling(store, name, issuer):
    trust(store, issuer, name)
    own = issuer.url.removeprefix("http://")

    def statement(effect, claim, value):
        return {"Effect": effect, "Principal": {"Federated": own}, "Action": "sts:AssumeRoleWithWebIdentity",
                "Condition": {"StringEquals": {f"{own}:{claim}": value}}}

    document = policy(statement("Allow", "sub", "job"), statement("Deny", "access.myApp.roles", "guest"),
                      statement("Deny", "kubernetes.io.namespace", "test"))
    store.client("iam").update_assume_role_policy(RoleName=name, PolicyDocument=document)
    assume = exchange(store, name)
    assume(issuer.token(access={"myApp": {"roles": "staff"}}))
    for claims in [{"access": {"myApp": {"roles": "guest"}}}, {"kubernetes.io": {"namespace": "test"}}]:
        assert error_of(assume, token=issuer.token(**claims)) == "AccessDenied"
