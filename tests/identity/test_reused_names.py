"""The next owner of a user's or role's name inherits none of its grants."""

import json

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


def user_arn(name):
    return f"arn:aws:iam::{ACCOUNT}:user/{name}"


def new_user(store, name):
    """The key of a new user without any policy."""
    iam = client(store, "iam")
    iam.create_user(UserName=name)
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return key["AccessKeyId"], key["SecretAccessKey"]


def delete_user(store, name, key):
    iam = client(store, "iam")
    iam.delete_access_key(UserName=name, AccessKeyId=key[0])
    iam.delete_user(UserName=name)


def grant(bucket, *principals):
    return policy({"Principal": {"AWS": principals}, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"})


def reads(store, key, bucket):
    return is_allowed(client(store, "s3", key).get_object, Bucket=bucket, Key="a")


def assumes(store, key, role):
    return is_allowed(client(store, "sts", key).assume_role, RoleArn=role_arn(role), RoleSessionName="run")


@everywhere
def test_a_new_user_inherits_no_bucket_and_no_role(store, bucket):
    iam, ann, bob = client(store, "iam"), f"{bucket}-ann", f"{bucket}-bob"
    first, colleague = new_user(store, ann), new_user(store, bob)
    shared = grant(bucket, user_arn(ann), user_arn(bob))
    store.s3.put_bucket_policy(Bucket=bucket, Policy=shared)
    iam.create_role(RoleName=bucket, AssumeRolePolicyDocument=policy({"Principal": {"AWS": user_arn(ann)}, "Action": "sts:AssumeRole"}))
    assert reads(store, first, bucket) and assumes(store, first, bucket)

    delete_user(store, ann, first)
    second = new_user(store, ann)
    assert not reads(store, second, bucket) and not assumes(store, second, bucket) and reads(store, colleague, bucket)
    stored = store.s3.get_bucket_policy(Bucket=bucket)["Policy"]
    assert json.loads(stored) == json.loads(shared.replace(f"user/{ann}", f"gone/{ann}"))
    assert "deleted or renamed" in warnings_of(store.s3.put_bucket_policy(Bucket=bucket, Policy=stored))

    store.s3.put_bucket_policy(Bucket=bucket, Policy=shared)
    iam.tag_user(UserName=ann, Tags=[{"Key": "team", "Value": "film"}])
    assert reads(store, second, bucket)
    iam.update_user(UserName=ann, NewUserName=f"{ann}a")
    assert not reads(store, new_user(store, ann), bucket)
    store.s3.delete_bucket_policy(Bucket=bucket)
    iam.delete_role(RoleName=bucket)


def test_a_new_role_inherits_no_bucket_of_another_account(store, name):
    other = json.loads(store.admin(f"--json iam account create {name}"))
    theirs, iam = client(store, "s3", (other["access_key"], other["secret_key"])), client(store, "iam")
    theirs.create_bucket(Bucket=name)
    theirs.put_object(Bucket=name, Key="a")
    key = store.new_user(name, ("sts:AssumeRole", "*"))

    def new_session():
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=policy({"Principal": {"AWS": ACCOUNT}, "Action": "sts:AssumeRole"}))
        iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=policy({"Action": "s3:GetObject", "Resource": "*"}))
        return key_of(client(store, "sts", key).assume_role(RoleArn=role_arn(name), RoleSessionName="run"))

    first = new_session()
    theirs.put_bucket_policy(Bucket=name, Policy=grant(name, role_arn(name), f"arn:aws:sts::{ACCOUNT}:assumed-role/{name}/run"))
    assert reads(store, first, name)
    iam.delete_role_policy(RoleName=name, PolicyName="own")
    iam.delete_role(RoleName=name)
    assert not reads(store, new_session(), name)
    theirs.delete_bucket_policy(Bucket=name)


def test_a_new_user_inherits_no_exemption_from_a_deny(store, bucket):
    fork, first = f"{bucket}-fork", store.new_user(bucket, ("s3:GetObject", "*"))
    only_ann = deny("s3:GetObject", f"arn:aws:s3:::{bucket}/*") | {"NotPrincipal": {"AWS": [user_arn(bucket), ACCOUNT]}}
    store.s3.put_bucket_policy(Bucket=bucket, Policy=policy(only_ann))
    for command in [f"snapshot create {bucket} v1", f"fork create {bucket} v1 {fork}", f"fork detach {fork}"]:
        store.admin(command)
    assert reads(store, first, bucket) and reads(store, first, fork)
    client(store, "iam").delete_user_policy(UserName=bucket, PolicyName="own")
    delete_user(store, bucket, first)
    second = store.new_user(bucket, ("s3:GetObject", "*"))
    assert not reads(store, second, bucket) and not reads(store, second, fork)
    store.s3.delete_bucket_policy(Bucket=bucket)
