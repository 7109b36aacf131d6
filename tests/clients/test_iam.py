"""boto3 against the IAM API, and as a user with few rights."""

import io
import json
import os

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from conftest import REGION, ROOT_KEY, error_of, fetch

MIB = 1 << 20


def allow(action, resource="*"):
    return {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": action, "Resource": resource}]}


def test_a_narrow_user_works_in_its_folder_only(holdfast, s3, bucket, narrow_key):
    user, body = holdfast.client("s3", narrow_key), os.urandom(9 * MIB)
    s3.put_object(Bucket=bucket, Key="other/a", Body=b"secret")
    user.upload_fileobj(io.BytesIO(body), bucket, "own/in-parts")
    user.copy_object(Bucket=bucket, Key="own/copy", CopySource=f"{bucket}/own/in-parts")
    assert user.get_object(Bucket=bucket, Key="own/copy")["Body"].read() == body
    assert user.list_objects_v2(Bucket=bucket, Prefix="own/")["KeyCount"] == 2

    assert error_of(user.get_object, Bucket=bucket, Key="own/missing") == "NoSuchKey"
    for call, arguments in [
        (user.get_object, {"Key": "other/a"}),
        (user.get_object, {"Key": "other/missing"}),
        (user.list_objects_v2, {}),
        (user.copy_object, {"Key": "own/b", "CopySource": f"{bucket}/other/a"}),
        (user.put_object, {"Key": "own/b", "Tagging": "a=b"}),
        (user.delete_public_access_block, {}),
    ]:
        assert error_of(call, Bucket=bucket, **arguments) == "AccessDenied", arguments

    deleted = user.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "own/copy"}, {"Key": "other/a"}]})
    assert [one["Key"] for one in deleted["Deleted"]] == ["own/copy"]
    assert [(one["Key"], one["Code"]) for one in deleted["Errors"]] == [("other/a", "AccessDenied")]


def test_a_presigned_url_ends_with_its_key(holdfast, s3, bucket, narrow_key):
    s3.put_object(Bucket=bucket, Key="own/a", Body=b"a")
    url = holdfast.client("s3", narrow_key).generate_presigned_url("get_object", {"Bucket": bucket, "Key": "own/a"})
    assert fetch(url) == (200, b"a")
    holdfast.client("iam").update_access_key(UserName=f"user-{bucket}", AccessKeyId=narrow_key[0], Status="Inactive")
    assert fetch(url)[0] == 403


def test_a_narrow_user_cannot_widen_its_rights(holdfast, bucket, narrow_key):
    iam, name = holdfast.client("iam", narrow_key), f"user-{bucket}"
    assert holdfast.client("sts", narrow_key).get_caller_identity()["Arn"] == f"arn:aws:iam::100000000001:user/{name}"
    assert error_of(iam.list_users) == "AccessDenied"
    root = holdfast.client("iam")
    root.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=json.dumps(allow("iam:*")))
    assert name in [one["UserName"] for one in iam.list_users()["Users"]]
    assert error_of(iam.attach_user_policy, UserName=name,
                    PolicyArn="arn:aws:iam::aws:policy/AmazonS3FullAccess") == "AccessDenied"


def test_rights_follow_groups_and_policy_versions(holdfast, bucket, narrow_key):
    iam, user = holdfast.client("iam"), holdfast.client("s3", narrow_key)
    member = {"GroupName": bucket, "UserName": f"user-{bucket}"}
    listing = allow("s3:ListBucket", f"arn:aws:s3:::{bucket}")
    arn = iam.create_policy(PolicyName=bucket, PolicyDocument=json.dumps(listing))["Policy"]["Arn"]
    assert iam.get_policy_version(PolicyArn=arn, VersionId="v1")["PolicyVersion"]["Document"] == listing
    iam.create_group(GroupName=bucket)
    iam.attach_group_policy(GroupName=bucket, PolicyArn=arn)
    iam.add_user_to_group(**member)
    assert user.list_objects_v2(Bucket=bucket)["KeyCount"] == 0

    iam.create_policy_version(PolicyArn=arn, PolicyDocument=json.dumps(allow("s3:GetBucketLocation")), SetAsDefault=True)
    assert error_of(user.list_objects_v2, Bucket=bucket) == "AccessDenied"
    pages = iam.get_paginator("list_policy_versions").paginate(PolicyArn=arn, PaginationConfig={"PageSize": 1})
    assert {one["VersionId"]: one["IsDefaultVersion"] for one in pages.search("Versions")} == {"v1": False, "v2": True}

    assert error_of(iam.delete_group, GroupName=bucket) == "DeleteConflict"
    iam.remove_user_from_group(**member)
    iam.detach_group_policy(GroupName=bucket, PolicyArn=arn)
    iam.delete_group(GroupName=bucket)
    iam.delete_policy_version(PolicyArn=arn, VersionId="v1")
    iam.delete_policy(PolicyArn=arn)
    with pytest.raises(iam.exceptions.NoSuchEntityException):
        iam.get_policy(PolicyArn=arn)


def test_a_malformed_policy_is_refused_with_its_place(holdfast):
    with pytest.raises(ClientError, match=r"MalformedPolicyDocument.*Statement\[0\]\.Action"):
        holdfast.client("iam").create_policy(PolicyName="malformed", PolicyDocument=json.dumps(allow("GetObject")))


def test_s3_control_is_refused_in_its_own_error_format(holdfast):
    """Terraform reads this code, and then tags buckets through S3. tests/run full opentofu shows the whole exchange."""
    request = AWSRequest("GET", f"{holdfast.endpoint}/v20180820/tags/films", {"x-amz-account-id": "100000000001"})
    S3SigV4Auth(Credentials(*ROOT_KEY), "s3", REGION).add_auth(request)
    status, body = fetch(request.url, **dict(request.headers))
    assert status == 405
    assert b"<ErrorResponse><Error><Code>MethodNotAllowed</Code>" in body
