"""A proxy's address is not its client's: a forwarding header that is not trusted can only take rights away."""

import json

import pytest
from botocore.exceptions import ClientError
from calls import client, deny, everywhere, is_allowed, policy
from lab import fetch, wait
from lab.proxies import get_from, start_proxy
from lab.store import BareServe

# The proxies are in the office too.
OFFICE, COLLEAGUE, STRANGER = "127.0.0.0/24", "127.0.0.7", "127.9.9.9"
INSIDE, OUTSIDE = {"IpAddress": {"aws:SourceIp": OFFICE}}, {"NotIpAddress": {"aws:SourceIp": OFFICE}}
NOTE = "the proxy 127.0.0.1. To trust that proxy, set client_address and trusted_proxies"
BUCKETS = ["allowed", "denied", "open"]


def fill(store):
    """Only the office can read `allowed` and `denied`: one has an Allow for it, the other a Deny for all others."""
    for name in BUCKETS:
        read = {"Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{name}/*"}
        statements = {"allowed": [read | {"Condition": INSIDE}], "denied": [read, read | {"Effect": "Deny", "Condition": OUTSIDE}]}
        store.s3.create_bucket(Bucket=name)
        store.s3.put_object(Bucket=name, Key="a", Body=b"content")
        store.s3.delete_public_access_block(Bucket=name)
        store.s3.put_bucket_policy(Bucket=name, Policy=policy(*statements.get(name, [read])))


def readable(address, url, headers=None):
    return [it for it in BUCKETS if get_from(address, f"{url}/{it}/a", headers) == (200, "content")]


def address_findings(store):
    found = json.loads(store.admin("--json status"))["findings"]
    return [it for it in found if "no trusted proxy" in it["cause"]]


@pytest.fixture(scope="module")
def plain():
    with BareServe() as store:
        fill(store)
        yield store


@pytest.mark.parametrize("kind", ["nginx", "nginx-real-ip", "nginx-forwarded", "haproxy"])
def test_a_proxy_that_is_not_trusted_gives_no_rights(plain, kind):
    url = start_proxy(plain, kind, plain.s3_url)
    assert readable(COLLEAGUE, plain.s3_url) == BUCKETS
    assert readable(STRANGER, url) == readable(COLLEAGUE, url) == ["open"]
    for name in ["allowed", "denied"]:
        status, body = get_from(STRANGER, f"{url}/{name}/a")
        assert status == 403 and NOTE in body
    assert NOTE not in get_from(STRANGER, f"{url}/open")[1]
    wait("the log", lambda: NOTE in (plain.folder / "serve.log").read_text())

    admin = start_proxy(plain, kind, plain.admin_url)
    status, body = get_from(STRANGER, f"{admin}/metrics")
    assert status == 403 and NOTE in body
    assert [fetch(url)[0] for url in [f"{plain.admin_url}/metrics", f"{admin}/healthz", f"{admin}/readyz"]] == [200] * 3


def test_only_three_headers_count_and_sse_c_ignores_them(plain):
    assert readable(STRANGER, plain.s3_url, {"X-Forwarded-For": COLLEAGUE}) == ["open"]
    assert readable(COLLEAGUE, plain.s3_url, {"Via": "1.1 cache", "X-Forwarded-Proto": "https", "True-Client-IP": STRANGER}) == BUCKETS
    s3 = client(plain, "s3", url=start_proxy(plain, "nginx", plain.s3_url))
    sealed = {"Bucket": "open", "Key": "sealed", "SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    s3.put_object(**sealed, Body=b"secret")
    assert s3.get_object(**sealed)["Body"].read() == b"secret"


def test_the_status_names_the_policies_that_a_tcp_proxy_defeats(plain):
    assert readable(STRANGER, start_proxy(plain, "haproxy-tcp", plain.s3_url)) == BUCKETS
    [finding] = wait("the finding", lambda: [it for it in address_findings(plain) if "bucket denied" in it["cause"]])
    assert (finding["code"], finding["severity"]) == ("access-policy-ineffective", "info")
    assert "bucket allowed" in finding["cause"] and "bucket open" not in finding["cause"]


@pytest.mark.parametrize(("kind", "method"), [("nginx", "x-forwarded-for"), ("nginx-forwarded", "forwarded"), ("haproxy-send-proxy", "proxy-protocol")])
def test_a_trusted_proxy_names_its_client(kind, method):
    with BareServe(environment={"HOLDFAST_CLIENT_ADDRESS": method, "HOLDFAST_TRUSTED_PROXIES": "192.0.2.1,127.0.0.1"}) as store:
        url = store.s3_url = start_proxy(store, kind, store.s3_url)
        fill(store)
        assert readable(COLLEAGUE, url) == BUCKETS and readable(STRANGER, url) == ["open"]
        assert readable(STRANGER, url, {"X-Forwarded-For": COLLEAGUE, "Forwarded": f"for={COLLEAGUE}"}) == ["open"]
        if method != "forwarded":
            # The colleague's machine is a second proxy.
            assert readable(COLLEAGUE, url, {"X-Forwarded-For": STRANGER}) == ["open"]
        assert not address_findings(store)


def test_the_metrics_see_the_client_of_a_trusted_proxy():
    config = '[gateway]\nclient_address = "x-forwarded-for"\ntrusted_proxies = ["127.0.0.1"]\n[admin]\nmetrics_networks = ["192.0.2.7"]'
    with BareServe(config) as store:
        statuses = [fetch(f"{store.admin_url}/metrics", headers={"X-Forwarded-For": it})[0] for it in ["192.0.2.7", "192.0.2.8"]]
        assert statuses == [200, 403]


@everywhere
def test_iam_the_admin_api_and_the_console_follow_the_rule(store, name):
    """The cluster trusts only `X-Forwarded-For`. Its gateway passes the request for the drives on to a worker."""
    def rights(s3_url, admin_url):
        def admin(words):
            line = f"HOLDFAST_ACCESS_KEY={key[0]} HOLDFAST_SECRET_KEY={key[1]} holdfast admin --endpoint {admin_url} {words}"
            output = store.shell(f"{line} 2>&1 && echo passed; true")
            assert "passed" in output or NOTE in output, output
            return "passed" in output

        def passes(service, call):
            try:
                return bool(getattr(client(store, service, key, s3_url), call)())
            except ClientError as error:
                assert NOTE in error.response["Error"]["Message"]
                return False

        body = json.dumps({"access_key": key[0], "secret_key": key[1]}).encode()
        status, headers, _ = fetch(f"{admin_url}/console/api/session", "POST", body, {"x-holdfast-console": "1"})
        assert status == 200
        cookie = {"Cookie": headers["Set-Cookie"].partition(";")[0]}
        console = [fetch(f"{admin_url}/console/api/{it}", headers=cookie)[0] == 200 for it in ["s3", "admin/v1/drives"]]
        return [passes("s3", "list_buckets"), passes("iam", "list_users"), admin("drive list"), admin("iam user list"), *console]

    direct = [f"http://127.0.0.1:{it}" for it in store.gateways[0]] if hasattr(store, "gateways") else [store.s3_url, store.admin_url]
    proxied = [start_proxy(store, "nginx-real-ip", it) for it in direct]
    key, iam, everything = store.new_user(name, ("*", "*")), client(store, "iam"), {"Action": "*", "Resource": "*"}
    assert rights(*proxied) == [True] * 6
    for statements in [[everything | {"Condition": INSIDE}], [everything, deny("*", IpAddress={"aws:SourceIp": "192.0.2.0/24"})]]:
        iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=policy(*statements))
        assert (rights(*direct), rights(*proxied)) == ([True] * 6, [False] * 6)
    assert is_allowed(client(store, "iam", url=proxied[0]).delete_user_policy, UserName=name, PolicyName="own")
