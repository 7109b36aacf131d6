"""The image in place of MinIO's, in the services of compose.yaml."""

import os
import shutil
import subprocess

import pytest
from lab import ROOT, wait

NAME = f"holdfast-image-test-{os.getpid()}"
PREPARE = "doas -n /usr/local/libexec/holdfast-prepare"
PORTS = {"volume": 9000, "mkdir": 9001, "drives": 9000, "bitnami": 9000}


@pytest.fixture
def compose(image, tmp_path):
    def run(words, check=True):
        variables = {"IMAGE": image, "COMPOSE_PROJECT_NAME": NAME}
        done = subprocess.run(["docker-compose", *words.split()], cwd=tmp_path, env=os.environ | variables, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, check=False)
        assert done.returncode == 0 or not check, done.stdout + done.stderr
        return done

    shutil.copy(ROOT / "tests/image/compose.yaml", tmp_path)
    (tmp_path / "password").touch(0o600)
    (tmp_path / "password").write_text("minio-password\n")
    yield run
    print(run("logs --tail 30").stdout)
    run("down --volumes")
    shutil.rmtree(tmp_path)


def test_only_the_image_changes(compose, tmp_path):
    (tmp_path / "host").mkdir(0o700)
    compose("run -T --rm setup")
    for service in [*PORTS, "plain"]:
        assert [it.split()[0] for it in compose(f"top {service}").stdout.splitlines() if "libexec/holdfast serve" in it] == ["10001"]
        reader_of_secret = "--user root" if service == "bitnami" else ""
        assert "uploads" in compose(f"exec -T {reader_of_secret} {service} holdfast admin bucket list").stdout
    assert "already runs" in compose(f"exec -T bitnami {PREPARE} secret /run/secrets/password", check=False).stderr
    assert (tmp_path / "host").stat().st_uid == 0
    compose("down")
    compose(f"up -d {' '.join(PORTS)}")
    for service, port in PORTS.items():
        read = f"exec -T {service} curl -s http://localhost:{port}/uploads/hello"
        wait(service, lambda read=read: compose(read, check=False).stdout == "hello\n")


@pytest.mark.parametrize(("options", "command", "output"), [
    ("", "id -u", "10001"),
    ("", "mkdir /bucket", "Permission denied"),
    ("", "doas -n id", "not permitted"),
    ("", f"{PREPARE} store /opt/other", "belongs to another user"),
    ("", f"{PREPARE} secret /run/secrets/../../private/file", "not a Docker secret"),
    ("", "minio server /private", "has other files"),
    ("", f"{PREPARE} buckets /private/new", "has other files"),
    ("", f"{PREPARE} store /private/new/_holdfast", "has other files"),
    ("", f"{PREPARE} pem /private/file", "no certificate"),
    ("", f"{PREPARE} run /private admin status", "only a server"),
    ("--cap-drop ALL", "minio server /export", "give the mount to uid 10001"),
])
def test_the_user_of_the_image_gains_no_other_rights(image, tmp_path, options, command, output):
    tmp_path.chmod(0o700)
    (tmp_path / "file").write_text("private")
    line = f"docker run --rm --network none -v {tmp_path}:/private {options} --entrypoint timeout {image} 60 {command}"
    assert output in subprocess.run(line.split(), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout
    assert os.listdir(tmp_path) == ["file"] and tmp_path.stat().st_mode & 0o777 == 0o700


def shell(image, mount, script, user="holdfast", target="/mount"):
    """In the script, `start COMMAND...` waits until that server is ready or has exited."""
    start = 'start() { "$@" & until holdfast admin ready >/dev/null 2>&1; do kill -0 $! || return; sleep 0.3; done; }'
    line = f"docker run --rm --network none --user {user} -v {mount}:{target} --entrypoint timeout {image} 60 bash -c"
    return subprocess.run([*line.split(), f"exec 2>&1; {start}; {script}"], capture_output=True, text=True, check=False).stdout


@pytest.mark.parametrize(("file", "script", "output"), [
    ("notes", "ln -s /mount /data/disk; start minio server /data/disk", "is a symbolic link"),
    ("store", "start minio server /mount", "keeps its owner"),
])
def test_a_start_as_root_gives_no_other_files_away(image, tmp_path, file, script, output):
    tmp_path.chmod(0o700)
    (tmp_path / file).write_text("private")
    before = tmp_path.stat().st_ctime_ns
    printed = shell(image, tmp_path, script, "root")
    assert (tmp_path / file).stat().st_uid == 0 and tmp_path.stat().st_ctime_ns == before
    assert output in printed


def test_a_store_of_root_is_given_to_the_server(image, tmp_path):
    script = "HOLDFAST_DATA=/mount start holdfast serve --bucket kept >/dev/null 2>&1; kill $!; wait; start minio server /mount"
    assert "kept" in shell(image, tmp_path, f"{script} && holdfast admin bucket list", "root")
    assert (tmp_path / "store").stat().st_uid == 10001


@pytest.mark.parametrize("folders", ["/mount", "/mount/disk{1...4}"])
def test_a_private_mount_works_and_keeps_its_group(image, tmp_path, folders):
    os.chown(tmp_path, 1000, 1000)
    tmp_path.chmod(0o770)
    assert "it serves\nstopped with 0" in shell(image, tmp_path, f"start minio server {folders} &>/dev/null && echo it serves; kill $!; wait $!; echo stopped with $?")
    assert next(tmp_path.glob("**/_holdfast")).stat().st_uid == 1000
    found = tmp_path.stat()
    assert (found.st_uid, found.st_gid, found.st_mode & 0o777) == (1000, 1000, 0o770)


def test_another_user_can_use_a_folder_below_data(image, tmp_path):
    assert "it serves" in shell(image, tmp_path, "start minio server /data/disk{1...4} && echo it serves", "1000")


def test_a_replaced_disk_of_root_is_prepared_at_the_next_start(image, tmp_path):
    server = "start minio server /mount/disk{1...4} &>/dev/null"
    tmp_path.chmod(0o755)
    shell(image, tmp_path, f"{server}; kill $!; wait")
    shutil.rmtree(tmp_path / "disk3")
    (tmp_path / "disk3").mkdir()
    drive = "/mount/disk3/_holdfast-drive"
    assert "replaced" in shell(image, tmp_path, f"{server}; holdfast admin drive replace {drive} {drive} --shared-disk && echo replaced").splitlines()


@pytest.mark.parametrize("user", ["holdfast", "root"])
def test_the_certificate_in_the_home_of_root_is_used(image, tmp_path, user):
    (certs := tmp_path / "certs").mkdir(0o700)
    make = "openssl req -x509 -newkey rsa:2048 -nodes -keyout private.key -out public.crt -subj /CN=s3"
    subprocess.run(make.split(), cwd=certs, check=True, capture_output=True)
    printed = shell(image, tmp_path, "start minio server /data && curl -ksf https://localhost:9000/minio/health/live && echo it serves", user, "/root/.minio")
    assert "it serves" in printed


def test_a_script_sets_buckets_up_inside_the_container(image, tmp_path):
    tmp_path.chmod(0o755)
    script = """export MINIO_ROOT_USER=admin MINIO_ROOT_PASSWORD=minio-password; start minio server /mount &>/dev/null; mkdir -p /mount/later
        mc alias set local http://localhost:9000 admin minio-password && mc ready local && mc mb local/site && mc cp /etc/debian_version local/later/ && mc ls local"""
    assert shell(image, tmp_path, script).endswith("later/\nsite/\n")


def test_a_server_that_is_started_by_its_path_cannot_use_doas(image, tmp_path):
    assert "NoNewPrivs:\t1" in shell(image, tmp_path, "start /usr/local/bin/holdfast serve; grep NoNewPrivs /proc/$!/status")


def test_the_volume_of_minio_is_served_and_its_files_stay_unchanged(compose, tmp_path):
    def state():
        return {it: it.stat().st_ctime_ns for it in old.rglob("*") if "_holdfast" not in str(it)}

    old = shutil.copytree(ROOT / "links/minio/samples/2023/data", tmp_path / "old")
    before = state()
    compose("up -d old")
    wait("the object", lambda: compose("exec -T old curl -s http://localhost:9000/plain/kms.txt", check=False).stdout == "secret" * 20_000)
    assert "chown -R 10001 /data" in compose("exec -T old holdfast admin import release --all --yes", check=False).stderr
    assert state() == before
    compose("exec -T --user root old chown -R 10001 /data")
    compose("exec -T old holdfast admin import status --watch")
    assert "is released" in compose("exec -T old holdfast admin import release --all --yes").stdout
