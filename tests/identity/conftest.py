"""One `serve` and one cluster, both with an audit file and a key file. `store` is `serve` unless a test asks for both."""

import uuid

import pytest
from calls import new_key_line
from issuers import Provider
from lab import Cluster, Serve


@pytest.fixture(scope="session")
def key_file(tmp_path_factory):
    file = tmp_path_factory.mktemp("kms") / "keys"
    file.write_text(new_key_line("main") + new_key_line("other"))
    return file


@pytest.fixture(scope="session")
def config(key_file):
    return f"""[audit]
        target = "audit.jsonl"
        strict = true
        [kms]
        key_file = "{key_file}"
        default_key = "main"
        cache_seconds = 0"""


@pytest.fixture(scope="session")
def serve(config):
    with Serve(config) as store:
        yield store


@pytest.fixture(scope="session")
def cluster(config):
    with Cluster(config) as store:
        yield store


@pytest.fixture
def store(request):
    return request.getfixturevalue(getattr(request, "param", "serve"))


@pytest.fixture
def name():
    """A new name for the test's role, user and bucket."""
    return f"t{uuid.uuid4().hex[:12]}"


@pytest.fixture
def bucket(store, name):
    """Has the object `a`."""
    store.s3.create_bucket(Bucket=name)
    store.s3.put_object(Bucket=name, Key="a", Body=b"content")
    return name


@pytest.fixture
def provider():
    with Provider() as provider:
        yield provider
