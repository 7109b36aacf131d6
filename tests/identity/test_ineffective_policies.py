"""A protection without effect is refused when it is saved. One that is stored or imported stays, and is a finding."""

import contextlib
import json
import sqlite3

from calls import client, error_of, policy, refusal, role_arn
from lab import Serve, wait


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
        token = provider.token("ES256", sub=subject)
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

        edit_database(store, "UPDATE iam_roles SET trust = replace(trust, 'acme@123/app@456', 'acme*/app*')")
        assert assume(own) and wait("a finding", lambda: findings(store, "other owners")) == ["warning"]
