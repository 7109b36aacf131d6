"""Helpers for clients that don't retry, policies, and the audit file."""

import base64
import json
import os

import pytest
from botocore.exceptions import ClientError
from lab import ROOT_KEY

ACCOUNT = "100000000001"

everywhere = pytest.mark.parametrize("store", ["serve", "cluster"], indirect=True)


def client(store, service, key=ROOT_KEY, url=None, **options):
    """It sends each request once, and also values that AWS would refuse, such as a session of one second."""
    version = {"signature_version": "s3v4"} if service == "s3" else {}
    return store.client(service, key, url, retries={"total_max_attempts": 1}, parameter_validation=False, **version, **options)


def gateways(store):
    """The S3 address of each gateway."""
    return [f"http://127.0.0.1:{port}" for port, _ in store.gateways] if hasattr(store, "gateways") else [store.s3_url]


def refusal(call, **arguments):
    with pytest.raises(ClientError) as caught:
        call(**arguments)
    return caught.value.response


def error_of(call, **arguments):
    return refusal(call, **arguments)["Error"]["Code"]


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **it} for it in statements]})


def deny(action, resource="*", **condition):
    return {"Effect": "Deny", "Action": action, "Resource": resource, **({"Condition": condition} if condition else {})}


def is_allowed(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        assert error.response["Error"]["Code"] == "AccessDenied", error
        return False
    return True


def warnings_of(response):
    return response["ResponseMetadata"]["HTTPHeaders"].get("x-holdfast-warning", "")


def role_arn(name):
    return f"arn:aws:iam::{ACCOUNT}:role/{name}"


def key_of(response):
    return tuple(response["Credentials"][it] for it in ["AccessKeyId", "SecretAccessKey", "SessionToken"])


def new_key_line(name):
    return f"{name}:{base64.b64encode(os.urandom(32)).decode()}\n"


def events(text):
    """By request id."""
    return {it.get("request_id"): it for it in map(json.loads, text.removesuffix("\n").split("\n"))}


def audit_text(store):
    """Without a last line that is still being written."""
    return (store.folder / "audit.jsonl").read_text().rpartition("\n")[0]


def event_of(store, response):
    return events(audit_text(store))[response["ResponseMetadata"]["RequestId"]]
