import sys
from pathlib import Path
from types import ModuleType

import pytest

sys.path.insert(0, str(Path(__file__).parents[2] / "packaging/database"))
# Patroni's libraries are not installed here. fake_cluster.py supplies the few names that the programs use.
for name in ["patroni", "patroni.config", "psutil", "psycopg2", "psycopg2.extensions"]:
    sys.modules[name] = ModuleType(name)
vars(sys.modules["patroni.config"]).update(Config=None)
vars(sys.modules["psycopg2.extensions"]).update(connection=object, make_dsn=None)
vars(sys.modules["psutil"]).update(Process=object)
vars(sys.modules["psycopg2"]).update(Error=ConnectionError, connect=None, extensions=sys.modules["psycopg2.extensions"])


@pytest.fixture
def cluster(tmp_path_factory, monkeypatch):
    """Creates a FakeCluster, which replaces the previous one."""
    from fake_cluster import FakeCluster

    def create(*arguments, **options):
        monkeypatch.undo()
        return FakeCluster(tmp_path_factory.mktemp("machine"), monkeypatch, *arguments, **options)

    return create
