"""Stores for the console's tests, and a browser tab that fails a test on any script error."""

import json
import os
import pathlib
import pty
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request

import boto3
from botocore.config import Config
from playwright.sync_api import expect

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/perf"))

from cluster import Database

BINARY = pathlib.Path(os.environ.get("HOLDFAST_BINARY", ROOT / "target/debug/holdfast"))
ROOT_KEY = ("HOLDFASTTESTKEY", "a-secret-that-only-the-tests-know")
TIMEOUT_MS = int(os.environ.get("HOLDFAST_TEST_TIMEOUT_MS", "120000"))
expect.set_options(timeout=TIMEOUT_MS)

PROXY = """defaults
  mode http
  timeout connect 10s
  timeout client 5m
  timeout server 5m
  option forwardfor
listen s3
  bind 127.0.0.1:{s3}
  server a 127.0.0.1:{gateways[0][0]}
  server b 127.0.0.1:{gateways[1][0]}
listen console
  bind 127.0.0.1:{console}
  balance roundrobin
  http-request deny unless {{ path_beg /ops/store/ }}
  http-request replace-path /ops/store/(.*) /console/\\1
  server a 127.0.0.1:{gateways[0][1]}
  server b 127.0.0.1:{gateways[1][1]}
"""
# Below the ports of the other tests, and of outgoing connections.
FIRST_PORT, LAST_PORT = map(int, os.environ.get("HOLDFAST_TEST_PORTS", "10000-14000").split("-"))
PORTS = iter(range(FIRST_PORT + os.getpid() * 100 % (LAST_PORT - FIRST_PORT), LAST_PORT))


def wait(what, is_so):
    deadline = time.monotonic() + TIMEOUT_MS / 1000
    while not (result := is_so()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)
    return result


def fetch(url, method="GET", body=None, headers=None):
    """The status, the headers and the body of a plain request."""
    request = urllib.request.Request(url, body, headers or {}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=120) as response:
            return response.status, response.headers, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.headers, error.read()
    except OSError:
        return 0, {}, b""


class Store:
    """`console`, `s3_url` and `admin_url` are its addresses. `config` is added to its configuration files."""

    def __init__(self, config=""):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-console-"))
        self.folder.chmod(0o755)
        (self.folder / "secrets").mkdir()
        self.config = config
        self.processes = []
        names = [("HOLDFAST_ACCESS_KEY", "HOLDFAST_SECRET_KEY"), ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")]
        self.environment = {
            "PATH": f"{BINARY.parent}:{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(self.folder), "LANG": "C.UTF-8", "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_DEFAULT_REGION": "us-east-1", **{name: value for pair in names for name, value in zip(pair, ROOT_KEY)}}

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        self.s3 = self.client("s3")
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def run(self, name, *command, **options):
        with (self.folder / f"{name}.log").open("a") as log:
            options = {"stdout": log, "stderr": log, **options}
            self.processes.append(subprocess.Popen([str(it) for it in command], env=self.environment, cwd=self.folder, **options))
        return self.processes[-1]

    def await_port(self, name, port):
        process = self.processes[-1]
        wait(name, lambda: process.poll() is not None or fetch(f"http://127.0.0.1:{port}/healthz")[0])
        assert process.poll() is None, (self.folder / f"{name}.log").read_text()

    def shell(self, line):
        done = subprocess.run(["sh", "-c", line], env=self.environment, cwd=self.folder, capture_output=True, text=True,
                              check=False)
        assert done.returncode == 0, f"{line}: {done.stderr}{done.stdout}"
        return done.stdout

    def admin(self, words):
        return self.shell(f"holdfast admin --endpoint {self.admin_url} {words}")

    def client(self, service, key=ROOT_KEY, url=None, **options):
        """A `key` with a third part is temporary. `options` are botocore's."""
        names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]
        config = Config(s3={"addressing_style": "path"}, **options)
        return boto3.client(service, "us-east-1", endpoint_url=url or self.s3_url, config=config, **dict(zip(names, key)))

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


class Serve(Store):
    """`holdfast serve` on a terminal. `sign_in_link` is the link that it printed."""

    def start(self):
        s3, admin = next(PORTS), next(PORTS)
        self.s3_url, self.admin_url = f"http://127.0.0.1:{s3}", f"http://127.0.0.1:{admin}"
        self.console = f"{self.admin_url}/console/"
        (self.folder / "serve.toml").write_text(f'[gateway]\noidc_secrets = "secrets"\n{self.config}')
        self.command = [BINARY, "serve", "--config", "serve.toml", "--data", "data", "--listen", f"127.0.0.1:{s3}",
                        "--admin-listen", f"127.0.0.1:{admin}"]
        screen, terminal = pty.openpty()
        self.run("serve", *self.command, stdout=terminal)
        self.await_port("serve", admin)
        banner = b""
        while not (link := re.search(rb"(http\S+#/sign-in\S+)\s", banner)):
            banner += os.read(screen, 4096)
        self.sign_in_link = link[1].decode()

    def restart(self):
        """Kills it, and starts it without a terminal."""
        self.processes[-1].kill()
        self.processes[-1].wait()
        self.run("serve", *self.command)
        self.await_port("serve", self.admin_url.rpartition(":")[2])

    def doomed_drive(self):
        """A drive that a test may destroy, and an empty folder for its successor."""
        (self.folder / "spare").mkdir()
        return self.folder / "data/drives/02", self.folder / "spare"


class Cluster(Store):
    """Three zones, two gateways behind HAProxy, and a region `west` that has drives and no worker to fill them."""

    database_kind = Database

    def start(self):
        self.database = self.database_kind(self.folder / "database")
        self.environment |= {"HOLDFAST_METADATA_URL": self.database.url,
                             "HOLDFAST_MASTER_KEYS": "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="}
        self.shell("holdfast admin certs secret")
        s3, console, gateways = next(PORTS), next(PORTS), [(next(PORTS), next(PORTS)) for _ in "ab"]
        self.gateways = gateways
        self.s3_url, self.console = f"http://127.0.0.1:{s3}", f"http://127.0.0.1:{console}/ops/store/"
        self.admin_url = self.environment["HOLDFAST_ADMIN_ENDPOINT"] = f"http://127.0.0.1:{gateways[0][1]}"
        nodes = {name: self.start_node(name, zone, "us-east-1", 3) for name, zone in zip(["n1", "n2", "n3"], "abc")}
        west = self.start_node("n4", "d", "west", 3)
        self.start_role("worker", "w1", next(PORTS), "")
        for number, (own, admin) in enumerate(gateways):
            self.start_role("gateway", f"g{number}", admin, f"""[gateway]
                listen = "127.0.0.1:{own}"
                public_url = "{self.s3_url}"
                oidc_secrets = "secrets"
                client_address = "x-forwarded-for"
                trusted_proxies = ["127.0.0.1"]""")
        (self.folder / "haproxy.cfg").write_text(PROXY.format(s3=s3, console=console, gateways=gateways))
        self.run("proxy", shutil.which("haproxy", path="/usr/sbin"), "-f", "haproxy.cfg")
        self.await_port("proxy", console)
        for name, port in nodes.items():
            self.admin(f"node add {name} --address 127.0.0.1:{port} --without-drives")
            for disk in ["disk1", "disk2"]:
                self.admin(f"drive add {self.folder / name / disk} --node {name} --shared-disk")
        self.admin("policy update default --protect node")
        self.admin("region add west")
        port = next(PORTS)
        worker = self.start_role("worker", "w2", port, '[cluster]\nregion = "west"')
        self.shell(f"holdfast admin --endpoint http://127.0.0.1:{port} node add n4 --address 127.0.0.1:{west}")
        worker.terminate()
        worker.wait()
        for _, admin in gateways:
            wait("writes", lambda admin=admin: fetch(f"http://127.0.0.1:{admin}/readyz?writes")[0] == 200)

    def start_process(self, command, name, config, *options):
        role = command.removeprefix("storage-")
        self.shell(f"holdfast admin certs {role} {name}")
        (self.folder / f"{name}.toml").write_text(f'{config}\n[peers]\nsecret = "holdfast-certs/{role}-{name}/secret"\n')
        return self.run(name, BINARY, command, "--config", f"{name}.toml", *options)

    def start_role(self, role, name, port, config):
        config += f'\n[metadata]\nfailover = "standbys"\n{self.config}'
        process = self.start_process(role, name, config, "--data", name, "--admin-listen", f"127.0.0.1:{port}")
        self.await_port(name, port)
        return process

    def start_node(self, name, zone, region, disks):
        port, drives = next(PORTS), [self.folder / name / f"disk{it + 1}" for it in range(disks)]
        for drive in drives:
            drive.mkdir(parents=True)
        self.start_process("storage-node", name, f"""[storage_node]
            node = "{name}"
            zone = "{zone}"
            region = "{region}"
            listen = "127.0.0.1:{port}"
            drives = {json.dumps([str(it) for it in drives])}
            shared_disk = true""")
        return port

    def doomed_drive(self):
        return self.folder / "n2/disk1", self.folder / "n2/disk3"

    def __exit__(self, *_):
        if hasattr(self, "database"):
            self.database.stop()
        super().__exit__()


def launch(playwright):
    # The resolver rule keeps the browser from reaching anything but this machine.
    arguments = ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--no-first-run",
                 "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    return playwright.chromium.launch(executable_path=shutil.which("chromium-headless-shell"), args=arguments)


class Tab:
    """A page in a browser of its own. `problems` are its script errors and what its content security policy blocked."""

    def __init__(self, browser, store, **options):
        self.store, self.problems = store, []
        self.context = browser.new_context(locale="en-GB", **options)
        self.context.set_default_timeout(TIMEOUT_MS)
        if os.environ.get("HOLDFAST_TEST_WEB_SOURCES"):
            self.context.route(re.compile(rf"^{re.escape(store.console)}.*\.(js|css)$"), lambda route: route.fulfill(
                path=ROOT / "console/web" / route.request.url.removeprefix(store.console)))
        self.page = self.context.new_page()
        self.page.on("pageerror", lambda error: self.problems.append(error.stack))
        self.page.on("console", lambda it: "Content Security Policy" in it.text and self.problems.append(it.text))
        self.main, self.dialog = self.page.locator("main"), self.page.get_by_role("dialog")
        self.tray = self.region("Transfers")

    def submit_key(self, key):
        self.page.get_by_label("Access key").fill(key[0])
        self.page.get_by_label("Secret key").fill(key[1])
        self.page.keyboard.press("Enter")

    def sign_in(self, key=ROOT_KEY):
        self.page.goto(f"{self.store.console}#/shares")
        self.submit_key(key)
        expect(self.main).to_contain_text("Share links")
        return self

    def open(self, page, **query):
        """Shows a page, and waits until all its parts have loaded."""
        self.page.evaluate("""hash => {
            document.querySelector("main").replaceChildren();
            history.pushState(null, "", hash);
            dispatchEvent(new Event("hashchange"));
        }""", f"#/{page}?{urllib.parse.urlencode(query)}")
        self.settle()

    def settle(self):
        expect(self.page.locator("[aria-busy]")).to_have_count(0)

    def region(self, name):
        return self.page.get_by_role("region", name=name, exact=True)

    def click(self, name, within=None):
        (within or self.page).get_by_role("button", name=name, exact=True).first.click()

    def fill(self, fields):
        for label, value in fields.items():
            field = self.dialog.get_by_label(label).first
            if isinstance(value, bool):
                field.set_checked(value)
            elif field.evaluate("it => it.tagName") == "SELECT":
                field.select_option(value)
            else:
                field.fill(value)

    def confirm(self, fields=None):
        """Fills in the open dialog and submits it. Returns the command that it showed."""
        self.fill(fields or {})
        form = self.dialog.locator("form").element_handle()
        command = "".join(self.dialog.locator(".command code").all_text_contents())
        self.dialog.locator("form > .actions > button").last.click()
        # A closed dialog is removed a moment later, after its button is enabled again.
        is_refused = "form.closest('dialog').open && !form.querySelector('button:disabled')"
        self.page.wait_for_function(f"form => !form.isConnected || {is_refused}", arg=form)
        assert not form.evaluate("it => it.isConnected"), form.inner_text()
        self.settle()
        return command

    def choose(self, button, files, within=None):
        with self.page.expect_file_chooser() as chooser:
            self.click(button, within)
        chooser.value.set_files(files)

    def download(self, control):
        with self.page.expect_download() as download:
            control.click()
        return download.value

    def api(self, method, path, body=None):
        """The status and the text of a request that one of the console's scripts could make."""
        return tuple(self.page.evaluate("""async ([method, path, body]) => {
            const response = await fetch(`api/${path}`, { method, body, headers: { "x-holdfast-console": "1" } });
            return [response.status, await response.text()];
        }""", [method, path, body and json.dumps(body)]))
