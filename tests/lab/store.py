"""A store's processes in a temporary folder, its clients, and `holdfast serve`."""

import atexit
import functools
import json
import os
import pathlib
import pty
import re
import shutil
import ssl
import subprocess
import sys
import tempfile

from .host import BINARY, fetch, free_port, wait

ROOT_KEY = ("HOLDFASTTESTKEY", "a-secret-that-only-the-tests-know")


class Store:
    """Runs inside `with`, or from `start` to `close`. `s3_url` and `admin_url` are its addresses.

    `config` is added to its configuration files. Its folder is created in `parent`. Its processes get the variables
    of `environment`, and none of this process.
    """

    def __init__(self, config="", *, binary=BINARY, key=ROOT_KEY, parent=None, environment=()):
        self.config, self.binary, self.key, self.processes = config, os.path.abspath(binary), key, []
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-lab-", dir=parent)).absolute()
        # PostgreSQL may run as another user.
        self.folder.chmod(0o755)
        for name in ["secrets", "bin"]:
            (self.folder / name).mkdir()
        (self.folder / "bin/holdfast").symlink_to(self.binary)
        names = [("HOLDFAST_ACCESS_KEY", "HOLDFAST_SECRET_KEY"), ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")]
        self.environment = dict(environment) | {
            "PATH": f"{self.folder}/bin:{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(self.folder), "LANG": "C.UTF-8", "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_DEFAULT_REGION": "us-east-1", **{name: value for pair in names for name, value in zip(pair, key)}}
        atexit.register(self.close)

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_):
        self.close()

    def stop(self):
        """Stops the processes gracefully, the newest first. Returns 0 if all of them exit with 0."""
        for process in reversed(self.processes):
            process.terminate()
            process.wait(60)
        return next((it.returncode for it in self.processes if it.returncode), 0)

    def close(self):
        atexit.unregister(self.close)
        for process in self.processes:
            process.kill()
            process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def run(self, name, *command, **options):
        with (self.folder / f"{name}.log").open("a") as log:
            options = {"stdout": log, "stderr": log, **options}
            self.processes.append(subprocess.Popen([str(it) for it in command], env=self.environment, cwd=self.folder, **options))
        return self.processes[-1]

    def url(self, port):
        return f"{'https' if 'HOLDFAST_TLS_CERT' in self.environment else 'http'}://127.0.0.1:{port}"

    def await_port(self, name, port, ready_path=None):
        """Waits until the newest process responds at all, or with 200 at `ready_path`."""
        process, certificate = self.processes[-1], self.environment.get("HOLDFAST_TLS_CERT")
        tls = certificate and ssl.create_default_context(cafile=certificate)

        def responds():
            assert process.poll() is None, (self.folder / f"{name}.log").read_text()
            status = fetch(self.url(port) + (ready_path or "/healthz"), tls=tls)[0]
            return status == 200 if ready_path else status

        wait(name, responds)

    def shell(self, line):
        done = subprocess.run(["sh", "-c", line], env=self.environment, cwd=self.folder, capture_output=True, text=True,
                              check=False)
        assert done.returncode == 0, f"{line}: {done.stderr}{done.stdout}"
        return done.stdout

    def admin(self, words):
        return self.shell(f"holdfast admin --endpoint {self.admin_url} {words}")

    @functools.cached_property
    def s3(self):
        return self.client("s3")

    def client(self, service, key=None, url=None, **options):
        """A `key` with a third part is temporary. `options` are botocore's."""
        import boto3
        from botocore.config import Config

        names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]
        config = Config(s3={"addressing_style": "path"}, **options)
        return boto3.client(service, "us-east-1", endpoint_url=url or self.s3_url, config=config, **dict(zip(names, key or self.key)))

    def new_user(self, name, *statements):
        """The key of a new user who is allowed each (actions, resource) or (actions, resource, condition)."""
        iam = self.client("iam")
        allowed = [{"Effect": "Allow", **dict(zip(["Action", "Resource", "Condition"], it))} for it in statements]
        iam.create_user(UserName=name)
        iam.put_user_policy(UserName=name, PolicyName="own",
                            PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": allowed}))
        key = iam.create_access_key(UserName=name)["AccessKey"]
        return key["AccessKeyId"], key["SecretAccessKey"]

    def keys(self, bucket):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
        return [it["Key"] for page in pages for it in page.get("Contents", [])]

    def read(self, bucket, key):
        return self.s3.get_object(Bucket=bucket, Key=key)["Body"].read()


class BareServe(Store):
    """`holdfast serve` with no settings but `config`."""

    def start(self, *arguments, data="data", **options):
        s3, self.admin_port = free_port(), free_port()
        self.s3_url, self.admin_url = self.url(s3), self.url(self.admin_port)
        self.command = [self.binary, "serve", "--data", data, "--listen", f"127.0.0.1:{s3}",
                        "--admin-listen", f"127.0.0.1:{self.admin_port}", *arguments]
        if self.config:
            (self.folder / "serve.toml").write_text(self.config)
            self.command += ["--config", "serve.toml"]
        self.run("serve", *self.command, **options)
        self.await_port("serve", self.admin_port)

    @property
    def process(self):
        return self.processes[-1]

    def wait_until_ready(self):
        self.await_port("serve", self.admin_port, "/readyz")


class Serve(BareServe):
    """`holdfast serve` on a terminal. `sign_in_link` is the link to its `console` that it printed."""

    def start(self):
        self.config = f'[gateway]\noidc_secrets = "secrets"\n{self.config}'
        screen, terminal = pty.openpty()
        super().start(stdout=terminal)
        self.console = f"{self.admin_url}/console/"
        banner = b""
        while not (link := re.search(rb"(http\S+#/sign-in\S+)\s", banner)):
            banner += os.read(screen, 4096)
        self.sign_in_link = link[1].decode()

    def restart(self):
        """Kills it, and starts it without a terminal."""
        self.process.kill()
        self.process.wait()
        self.run("serve", *self.command)
        self.await_port("serve", self.admin_port)

    def doomed_drive(self):
        """A drive that a test may destroy, and an empty folder for its successor."""
        (self.folder / "spare").mkdir()
        return self.folder / "data/drives/02", self.folder / "spare"
