"""Copies of encrypted objects stay encrypted."""

from calls import everywhere

KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
SOURCES = {"s3": {"ServerSideEncryption": "AES256"}, "kms": {"ServerSideEncryption": "aws:kms"}, "customer": KEY}


def copy_in_parts(s3, bucket, key, sources, **options):
    upload = {"Bucket": bucket, "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    copies = [s3.upload_part_copy(**upload, PartNumber=number, CopySource=f"{bucket}/{it}", **options) for number, it in enumerate(sources, 1)]
    parts = [{"PartNumber": number, "ETag": it["CopyPartResult"]["ETag"]} for number, it in enumerate(copies, 1)]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def content(s3, bucket, key):
    response = s3.get_object(Bucket=bucket, Key=key)
    return response["Body"].read(), response.get("ServerSideEncryption")


@everywhere
def test_a_copy_that_names_no_encryption_gets_sse_s3(store, bucket):
    s3 = store.s3
    for name, encryption in SOURCES.items():
        body = name.encode()
        s3.put_object(Bucket=bucket, Key=name, Body=body, **encryption)
        source_key = {f"CopySource{key}": value for key, value in KEY.items() if encryption is KEY}
        assert s3.copy_object(Bucket=bucket, Key="whole", CopySource=f"{bucket}/{name}", **source_key)["ServerSideEncryption"] == "AES256"
        copy_in_parts(s3, bucket, "parts", [name], **source_key)
        assert [content(s3, bucket, it) for it in ["whole", "parts"]] == [(body, "AES256")] * 2
    copy_in_parts(s3, bucket, "plain", ["a"])
    assert content(s3, bucket, "plain") == (b"content", None)


def test_an_object_with_a_plain_part_and_an_encrypted_one_gets_sse_s3(store, bucket):
    s3, large = store.s3, b"x" * (5 << 20)
    s3.put_object(Bucket=bucket, Key="large", Body=large)
    s3.put_object(Bucket=bucket, Key="secret", Body=b"secret", **SOURCES["s3"])
    copy_in_parts(s3, bucket, "mixed", ["large", "secret"])
    assert content(s3, bucket, "mixed") == (large + b"secret", "AES256")
