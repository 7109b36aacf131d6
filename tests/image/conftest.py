import subprocess

import pytest
from lab import ROOT


@pytest.fixture(scope="session")
def image():
    """The name of the release's image, loaded from its file."""
    subprocess.run([ROOT / "tests/support/base-image"], check=True)
    file = subprocess.check_output([ROOT / "tests/support/release-file", "image"], text=True).strip()
    return subprocess.check_output(["docker", "load", "-qi", file], text=True).split()[-1]
