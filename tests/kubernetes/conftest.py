import os
import tempfile
from pathlib import Path

import pytest
from kubelets import ROOT, Kubernetes, release_file


@pytest.fixture(scope="session")
def lab():
    # The machines' /var/lib needs a file system that overlayfs supports.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        lab = Kubernetes(Path(folder))
        (lab.folder / "docker/helm").mkdir(parents=True)
        (lab.folder / "docker/helm/holdfast").symlink_to(release_file("chart"))
        (lab.folder / "holdfast").symlink_to(Path(os.environ["HOLDFAST_BINARY"]).resolve())
        try:
            lab.start(ROOT / "target/released/bin/holdfast")
            yield lab
        finally:
            lab.remove()


@pytest.fixture
def kubernetes(lab, request):
    with lab.namespace():
        failures = request.session.testsfailed
        yield lab
        if request.session.testsfailed > failures:
            print(lab.describe())
