"""Unmodified clients read a snapshot through its alias: the aws CLI, rclone, DuckDB and boto3."""

import contextlib
import urllib.request

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from conftest import REGION, ROOT_KEY, error_of, fetch
from test_aws_cli import aws  # noqa: F401
from test_rclone import rclone  # noqa: F401
from test_tables import duck  # noqa: F401
from trees import FILES, make_tree, same_trees

# ruff: noqa: F811


@contextlib.contextmanager
def snapshot(holdfast, bucket):
    """Takes a snapshot, gives its alias, and deletes it afterwards."""
    def post(word):
        request = AWSRequest("POST", f"{holdfast.endpoint}/{bucket}?{word}=v1")
        S3SigV4Auth(Credentials(*ROOT_KEY), "s3", REGION).add_auth(request)
        urllib.request.urlopen(urllib.request.Request(request.url, headers=request.headers, method="POST")).close()

    post("x-holdfast-snapshot")
    try:
        yield f"{bucket}--v1-s3alias"
    finally:
        post("x-holdfast-snapshot-delete")


@contextlib.contextmanager
def damaged_tree(holdfast, s3, bucket, folder):
    """Uploads a tree, takes a snapshot, and then deletes, overwrites and adds objects. Gives the alias."""
    make_tree(folder)
    for path in folder.rglob("*.bin"):
        s3.upload_file(str(path), bucket, str(path.relative_to(folder)))
    with snapshot(holdfast, bucket) as alias:
        doomed = s3.list_objects_v2(Bucket=bucket, Prefix="sub/")["Contents"]
        s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": one["Key"]} for one in doomed]})
        for key in ("big+=&.bin", "file 2.bin", "added"):
            s3.put_object(Bucket=bucket, Key=key, Body=b"written later")
        yield alias


def test_the_aws_cli_syncs_from_an_alias(aws, holdfast, s3, bucket, tmp_path):
    with damaged_tree(holdfast, s3, bucket, tmp_path / "tree") as alias:
        aws("s3", "sync", f"s3://{alias}", tmp_path / "back", "--no-progress", "--page-size", 5)
        assert same_trees(tmp_path / "tree", tmp_path / "back") == FILES
        # The large file is copied in parts.
        aws("s3", "sync", f"s3://{alias}", f"s3://{bucket}", "--delete", "--no-progress")
        for path in (tmp_path / "tree").rglob("*.bin"):
            key = str(path.relative_to(tmp_path / "tree"))
            assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == path.read_bytes(), key
        assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == FILES


def test_rclone_reads_an_alias_and_can_not_change_it(rclone, holdfast, s3, bucket, tmp_path):
    with damaged_tree(holdfast, s3, bucket, tmp_path / "tree") as alias:
        assert "AccessDenied" in rclone("deletefile", f"holdfast:{alias}/file 1.bin", fails=True)
        rclone("sync", f"holdfast:{alias}", tmp_path / "back", "--s3-list-chunk", 4)
        assert same_trees(tmp_path / "tree", tmp_path / "back") == FILES
        rclone("copy", f"holdfast:{alias}/sub", f"holdfast:{bucket}/sub")
        assert "0 differences found" in rclone("check", tmp_path / "tree/sub", f"holdfast:{bucket}/sub")


def test_duckdb_queries_a_table_as_it_was(duck, holdfast, s3, bucket):
    def write(part, rows):
        duck.execute(f"COPY (SELECT range AS n FROM range({rows})) TO 's3://{bucket}/table/{part}.parquet'")

    def totals(name):
        return duck.execute(f"SELECT count(*), sum(n) FROM 's3://{name}/table/*.parquet'").fetchone()

    write("a", 1000)
    write("b", 100)
    with snapshot(holdfast, bucket) as alias:
        write("a", 10)
        s3.delete_object(Bucket=bucket, Key="table/b.parquet")
        write("c", 3)
        assert totals(bucket) == (13, 45 + 3)
        assert totals(alias) == (1100, 499_500 + 4950)


def test_boto3_presigns_a_url_of_an_alias(holdfast, s3, bucket):
    s3.put_object(Bucket=bucket, Key="key", Body=b"old")
    with snapshot(holdfast, bucket) as alias:
        s3.put_object(Bucket=bucket, Key="key", Body=b"new")
        url = s3.generate_presigned_url("get_object", {"Bucket": alias, "Key": "key"})
        assert fetch(url) == (200, b"old")
        assert alias not in [one["Name"] for one in s3.list_buckets()["Buckets"]]
    assert error_of(s3.get_object, Bucket=alias, Key="key") == "NoSuchBucket"
