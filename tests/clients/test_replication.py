"""S3's replication requests, from boto3 and the aws command."""

import json
import pathlib
import subprocess
import sys

import pytest
from botocore.exceptions import ClientError
from conftest import REGION


def configuration(destination):
    return {"Role": "arn:aws:iam::1:role/unused", "Rules": [{
        "ID": "raw <footage>", "Priority": 1, "Status": "Enabled",
        "Filter": {"And": {"Prefix": "näh/", "Tags": [{"Key": "keep", "Value": "yes"}]}},
        "DeleteMarkerReplication": {"Status": "Enabled"},
        "ExistingObjectReplication": {"Status": "Enabled"},
        "Destination": {
            "Bucket": destination,
            "ReplicationTime": {"Status": "Enabled", "Time": {"Minutes": 15}},
            "Metrics": {"Status": "Enabled", "EventThreshold": {"Minutes": 15}}}}]}


def test_rules_are_read_back_as_they_were_put(s3, bucket):
    rules = configuration(f"arn:aws:s3:{REGION}::{bucket}")
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=rules)
    for destination, reason in [(f"arn:aws:s3:::{bucket}@nowhere", f"InvalidArgument.*{REGION}"),
                                ("arn:aws:s3:::backup", "InvalidRequest")]:
        with pytest.raises(ClientError, match=reason):
            s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=configuration(destination))
    assert s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"] == rules
    s3.delete_bucket_replication(Bucket=bucket)
    with pytest.raises(ClientError, match="ReplicationConfigurationNotFoundError"):
        s3.get_bucket_replication(Bucket=bucket)


def test_a_rule_for_a_region_cannot_keep_deleted_objects(s3, bucket):
    rules = configuration(f"arn:aws:s3:::{bucket}@{REGION}")
    rules["Rules"][0]["DeleteMarkerReplication"]["Status"] = "Disabled"
    with pytest.raises(ClientError, match="NotImplemented.*delete applies to all regions.*versioning"):
        s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=rules)
    rules["Rules"][0]["Status"] = "Disabled"
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=rules)


def test_aws_command(holdfast, bucket):
    def aws(*words):
        command = [pathlib.Path(sys.executable).parent / "aws", "--endpoint-url", holdfast.endpoint]
        return subprocess.check_output([*command, "s3api", *words, "--bucket", bucket], env=holdfast.environment())

    rules = configuration(f"arn:aws:s3:::{bucket}@{REGION}")
    aws("put-bucket-replication", "--replication-configuration", json.dumps(rules))
    assert json.loads(aws("get-bucket-replication"))["ReplicationConfiguration"] == rules
