"""A user who is deleted, or taken out of the cluster file, keeps no key and no session."""

import json

from botocore.exceptions import ClientError
from calls import ACCOUNT, client, error_of, everywhere, key_of, policy, role_arn
from lab import Serve

TRUST = policy({"Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"})


def works(store, key):
    try:
        client(store, "sts", key).get_caller_identity()
    except ClientError as error:
        assert error.response["Error"]["Code"] == "InvalidClientTokenId", error
        return False
    return True


def new_key(store, user, options=""):
    key = json.loads(store.admin(f"--json iam key create --user {user} {options}"))
    return key["access_key"], key["secret_key"]


def with_sessions(store, key, role):
    """The key, a session of it, and a session of the role."""
    sts = client(store, "sts", key)
    return [key, key_of(sts.get_session_token()), key_of(sts.assume_role(RoleArn=role_arn(role), RoleSessionName="run"))]


def apply(store, text, options="", file="cluster.toml"):
    """The changes, and the reasons for what is left."""
    (store.folder / file).write_text(text)
    result = json.loads(store.admin(f"--json apply {file} {options}"))
    return [it["what"] for it in result["changes"]], {it["what"]: it["reason"].split("; ")[-1] for it in result["left"]}


def entry(kind, name, more=""):
    return f'[[{kind}]]\nname = "{name}"\n{more}\n'


@everywhere
def test_one_command_deletes_a_user_with_all_that_it_has(store, name):
    iam, key = client(store, "iam"), store.new_user(name, ("sts:AssumeRole", "*"))
    iam.create_role(RoleName=name, AssumeRolePolicyDocument=TRUST)
    for command in [f"user attach {name} read-only", f"group create {name}", f"group add {name} {name}", f"role attach {name} read-only"]:
        store.admin(f"iam {command}")
    keys = with_sessions(store, key, name)
    assert error_of(iam.delete_user, UserName=name) == "DeleteConflict"

    clerk = store.new_user(f"{name}-clerk", (["admin:*", "iam:DeleteUser"], "*"))
    refused = store.shell(f"HOLDFAST_ACCESS_KEY={clerk[0]} HOLDFAST_SECRET_KEY='{clerk[1]}' "
                          f"holdfast admin --endpoint {store.admin_url} iam user delete {name} 2>&1; test $? = 1")
    assert "iam:DeleteAccessKey" in refused and all(works(store, it) for it in keys)

    store.admin(f"iam user delete {name}")
    assert not any(works(store, it) for it in keys)
    assert error_of(iam.get_user, UserName=name) == "NoSuchEntity" and iam.get_group(GroupName=name)["Users"] == []
    store.admin(f"iam role delete {name}")
    assert error_of(iam.get_role, RoleName=name) == "NoSuchEntity"


def test_what_left_the_file_is_reported_and_pruned():
    ann, bob = (entry("user", it, 'policies = ["admin"]') for it in ["ann", "bob"])
    role, lab = entry("role", "nightly", 'policies = ["read-only"]'), entry("account", "lab")
    with Serve() as store:
        apply(store, ann + bob + role + lab + entry("user", "eve", 'account = "lab"'))
        by_hand = store.new_user("carol", ("s3:*", "*"))
        of_ann, of_bob = (with_sessions(store, new_key(store, it), "nightly") for it in ["ann", "bob"])
        eve = new_key(store, "eve", "--account lab")

        left = {"IAM user ann": "delete it with --prune", "IAM user eve in account lab": "delete it with --prune"}
        assert apply(store, bob + role + lab) == apply(store, bob + role + lab, "--yes") == ([], left)
        deleted = (["delete user ann", "delete user eve in account lab"], {})
        assert apply(store, bob + role + lab, "--prune --dry-run") == deleted
        assert all(works(store, it) for it in [*of_ann, eve])
        assert apply(store, bob + role + lab, "--prune") == deleted
        assert not any(works(store, it) for it in [*of_ann, eve])

        other = entry("user", "bob", 'policies = ["admin"]') + lab
        changes, left = apply(store, other, "--prune --yes --dry-run", "other.toml")
        assert changes == [] and left == {"IAM role nightly": "prune it with that file, or delete it with `holdfast admin iam role delete`"}
        (store.folder / "moved").mkdir()
        assert apply(store, entry("user", "carol") + role + lab, "--prune --dry-run", "moved/cluster.toml") == (
            [], {"IAM user bob": "delete it with --prune --yes"})

        # Both files name bob, so neither deletes him by itself.
        apply(store, bob + lab, file="other.toml")
        assert apply(store, entry("user", "carol") + role + lab, "--prune --dry-run") == ([], {"IAM user bob": "delete it with --prune --yes"})

        # Another spelling of the account names the same user.
        assert apply(store, bob + f'account = "{ACCOUNT}"\n' + role + lab, "--prune --yes") == ([], {})
        assert all(works(store, it) for it in of_bob)

        account = {"IAM account lab": "delete it with `holdfast admin iam account delete`"}
        last = dict.fromkeys(["IAM role nightly", "IAM user bob"], "delete it with --prune --yes")
        bucket = entry("bucket", "films")
        assert apply(store, bucket)[1] == apply(store, bucket, "--prune")[1] == account | last
        assert apply(store, bucket, "--prune --yes") == (["delete role nightly", "delete user bob"], account)
        assert not any(works(store, it) for it in of_bob) and works(store, by_hand)


def test_a_user_of_two_files_needs_yes_however_they_name_its_account():
    with Serve() as store:
        apply(store, entry("user", "ann") + entry("user", "eve"))
        apply(store, entry("user", "eve", f'account = "{ACCOUNT}"'), file="other.toml")
        assert apply(store, entry("user", "ann"), "--prune") == ([], {"IAM user eve": "delete it with --prune --yes"})


def test_another_user_of_the_same_name_is_pruned_only_with_yes():
    with Serve() as store:
        bob = entry("user", "bob")
        apply(store, entry("user", "ann") + bob)
        store.admin("iam user delete ann")
        key = store.new_user("ann", ("s3:*", "*"))
        assert apply(store, bob, "--prune") == ([], {"IAM user ann": "delete it with --prune --yes"}) and works(store, key)
        assert apply(store, bob, "--prune --yes") == (["delete user ann"], {}) and not works(store, key)
