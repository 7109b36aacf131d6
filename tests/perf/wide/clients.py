"""Two clients that send the same calls. Neither retries, and any failure ends the run."""

import contextlib
import functools
import json
import os
import pathlib
import subprocess
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import urllib3
from botocore.config import Config
from botocore.httpchecksum import _CHECKSUM_CLS
from botocore.parsers import create_parser
from servers import KEYS

from .calls import FORM, Body, Call, Fields
from .stores import Store

# What is measured runs inside of it.
Measure = Callable[[], contextlib.AbstractContextManager[None]]


@functools.cache
def checksum(algorithm: str, body: Body) -> str:
    return str(_CHECKSUM_CLS[algorithm.lower()]().handle(body.read()))


class Client:
    def __init__(self, store: Store, **options: Any) -> None:
        self.store = store
        # What it adds to the start of a multipart upload.
        self.multipart_defaults: Fields = {}
        access_key, secret_key = KEYS.values()
        config = Config(signature_version="s3v4", retries={"total_max_attempts": 1}, proxies={}, read_timeout=300, **options)
        self.s3 = boto3.client("s3", "us-east-1", endpoint_url=store.url, verify=store.certificate, config=config,
                               aws_access_key_id=access_key, aws_secret_access_key=secret_key)

    def send(self, calls: list[Call], streams: int, measure: Measure, checks_bytes: bool) -> list[Fields]:
        """Returns the responses in the order of the calls. Without `checks_bytes`, a download's length may be all that is checked."""
        raise NotImplementedError

    def form(self, call: Call) -> tuple[str, dict[str, str]]:
        signed = self.s3.generate_presigned_post(**call.parameters)
        return signed["url"], signed["fields"]


class Sdk(Client):
    """boto3 with its defaults: it adds a CRC32 and asks for one, and without TLS it also signs the body's SHA-256."""

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self.multipart_defaults = {"ChecksumAlgorithm": "CRC32"}
        self.browser = urllib3.PoolManager(maxsize=10, retries=False, ca_certs=store.certificate)

    def send(self, calls: list[Call], streams: int, measure: Measure, checks_bytes: bool) -> list[Fields]:
        files = [it.sends.file() if it.sends else None for it in calls]
        with ThreadPoolExecutor(streams) as pool, measure():
            return list(pool.map(self.send_one, calls, files))

    def send_one(self, call: Call, file: pathlib.Path | None) -> Fields:
        if file and call.operation == FORM:
            url, fields = self.form(call)
            posted = self.browser.request("POST", url, fields={**fields, "file": ("file", file.read_bytes())})
            if posted.status != 204:
                raise call.failure(f"status {posted.status}: {posted.data!r}")
            return {}
        with file.open("rb") if file else contextlib.nullcontext() as body:
            response = getattr(self.s3, call.operation)(**call.parameters, **({"Body": body} if body else {}))
        if call.receives:
            call.check_bytes(response["Body"].read())
        return call.check(response)


class Signed(Exception):
    """Carries a request out of boto3 instead of sending it."""


def intercept(request: Any, **_: Any) -> None:
    raise Signed(request)


class Fast(Client):
    """curl. boto3 signs the requests before the measurement, without their bodies, and parses the responses after it."""

    def __init__(self, store: Store) -> None:
        super().__init__(store, s3={"payload_signing_enabled": False},
                         request_checksum_calculation="when_required", response_checksum_validation="when_required")
        self.s3.meta.events.register("before-send", intercept)

    def send(self, calls: list[Call], streams: int, measure: Measure, checks_bytes: bool) -> list[Fields]:
        with tempfile.TemporaryDirectory(prefix="holdfast-curl-") as name:
            folder = pathlib.Path(name)
            outputs = [folder / str(at) if checks_bytes or self.returns_document(it) else None for at, it in enumerate(calls)]
            transfers = [self.transfer(call, at, outputs[at], folder) for at, call in enumerate(calls)]
            (folder / "config").write_text("next\n".join(transfers))
            command = ["curl", "--disable", "--no-progress-meter", "--fail-early", "--parallel", "--parallel-immediate",
                       "--parallel-max", str(streams), "--config", f"{folder}/config"]
            with measure():
                printed = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
            lines = sorted((it.split("\t") for it in printed.splitlines()), key=lambda it: int(it[0]))
            return [self.response(call, line[1:], output) for call, line, output in zip(calls, lines, outputs, strict=True)]

    def shape(self, call: Call) -> Any:
        """Of the response, if it has any field."""
        name = self.s3.meta.method_to_api_mapping.get(call.operation)
        return name and self.s3.meta.service_model.operation_model(name).output_shape

    def returns_document(self, call: Call) -> bool:
        shape = self.shape(call)
        return bool(shape) and not call.receives and any("location" not in it.serialization for it in shape.members.values())

    def wanted_headers(self, call: Call) -> list[str]:
        members = shape.members if (shape := self.shape(call)) else {}
        places = [members[it].serialization for it in ["ETag", *call.expects] if it in members]
        return [it["name"] for it in places if it.get("location") == "header"]

    def transfer(self, call: Call, number: int, output: pathlib.Path | None, folder: pathlib.Path) -> str:
        """A section of curl's configuration file."""
        shown = [str(number), "%{http_code}", "%{size_download}", *(f"%header{{{it}}}" for it in self.wanted_headers(call))]
        options = [*self.request(call, folder / f"{number}.xml"), ("noproxy", "*"), ("output", str(output or os.devnull)),
                   ("write-out", "\t".join(shown) + "\n")]
        if self.store.certificate:
            options.append(("cacert", self.store.certificate))
        flags = "http1.1\ngloboff\n" + "head\n" * (call.operation == "head_object")
        return flags + "".join(f"{name} = {json.dumps(value)}\n" for name, value in options)

    def request(self, call: Call, document: pathlib.Path) -> list[tuple[str, str]]:
        if call.sends and call.operation == FORM:
            url, fields = self.form(call)
            return [("url", url), *(("form-string", "=".join(it)) for it in fields.items()), ("form", f"file=@{call.sends.file()}")]
        request = self.sign(call)
        options = [("url", request.url), ("request", request.method)]
        options += [("header", f"{name}: {value.decode() if isinstance(value, bytes) else value}")
                    for name, value in request.headers.items() if name != "Expect"]
        # An empty value keeps curl from adding the header.
        options.append(("header", "Expect:"))
        if call.sends:
            options.append(("upload-file", str(call.sends.file())))
        elif request.body:
            document.write_bytes(request.body)
            options.append(("upload-file", str(document)))
        return options

    def sign(self, call: Call) -> Any:
        parameters = dict(call.parameters)
        if call.sends:
            parameters["ContentLength"] = call.sends.size
            if algorithm := parameters.pop("ChecksumAlgorithm", None):
                parameters[f"Checksum{algorithm}"] = checksum(algorithm, call.sends)
        try:
            getattr(self.s3, call.operation)(**parameters)
        except Signed as signed:
            return signed.args[0]
        raise call.failure("boto3 sent it instead of curl")

    def response(self, call: Call, line: list[str], output: pathlib.Path | None) -> Fields:
        status, length, *values = line
        data = output.read_bytes() if output and output.exists() else b""
        # A copy and the completion of an upload can fail after their status, and so can each key of a deletion.
        if not status.startswith("2") or (not call.receives and b"<Error>" in data):
            raise call.failure(f"status {status}: {data[:1000]!r}")
        if call.receives and int(length) != call.receives.size:
            raise call.failure(f"returned {length} bytes instead of {call.receives.size}")
        if output:
            call.check_bytes(data)
        headers = {name: value for name, value in zip(self.wanted_headers(call), values, strict=True) if value}
        parts = {"status_code": int(status), "headers": headers, "body": data if self.returns_document(call) else b""}
        return call.check(create_parser("rest-xml").parse(parts, self.shape(call)))
