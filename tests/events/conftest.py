"""One store and one broker of each kind for all tests that don't stop or reconfigure the store."""

import pathlib
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "identity"))

from lab import Serve
from lab.brokers import MockKafka, Nats


@pytest.fixture(scope="session")
def store():
    with Serve("[worker]\nwebhook_patience_seconds = 0\nlifecycle_day_seconds = 1") as store:
        yield store


@pytest.fixture(scope="session")
def nats(store):
    return Nats(store)


@pytest.fixture(scope="session")
def kafka(store):
    return MockKafka(store)
