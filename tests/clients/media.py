"""ffmpeg and Chromium against the real binary: `tests/run full media`.

The file's name keeps it out of `tests/run full clients`, because installing ffmpeg takes minutes.
"""

import contextlib
import http.server
import json
import os
import queue
import random
import signal
import subprocess
import threading
import time

import pytest
from test_policies import ACCESS_KEY, BINARY, SECRET_KEY, admin

FRAMES = 500


def ffmpeg(*arguments):
    command = ["ffmpeg", "-nostdin", "-v", "error", "-xerror", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=300, check=True).stdout


@pytest.fixture(scope="module")
def film(tmp_path_factory):
    """Twenty seconds and some megabytes. The index is at the end, so a player has to seek before it can play."""
    path = tmp_path_factory.mktemp("film") / "film.mp4"
    ffmpeg("-f", "lavfi", "-i", "testsrc2=size=320x240:rate=25", "-frames:v", FRAMES, "-c:v", "libx264",
           "-preset", "ultrafast", "-g", 25, "-crf", 5, "-pix_fmt", "yuv420p", path)
    return path


@pytest.fixture
def publish(s3, bucket):
    """Stores an object that any page may read and cache. Returns its presigned URL."""
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [
        {"AllowedOrigins": ["*"], "AllowedMethods": ["GET"], "AllowedHeaders": ["*"]}]})

    def publish(key, body, content_type):
        s3.put_object(Bucket=bucket, Key=key, Body=body, ContentType=content_type, CacheControl="max-age=3600")
        return s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key})
    return publish


@pytest.fixture
def in_chromium(tmp_path):
    """Runs the body of an async function of `url` in a page of another origin, and returns its result."""
    def run(script, url):
        results = queue.Queue()
        page = f"""<body><script>(async url => {{ {script} }})({json.dumps(url)}).catch(String)
            .then(result => fetch("/", {{method: "POST", body: JSON.stringify(result)}}))</script>"""

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200)
                self.send_header("Content-Type", "text/html")
                self.end_headers()
                self.wfile.write(page.encode())

            def do_POST(self):
                results.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.send_response(204)
                self.end_headers()

        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            # The resolver rule keeps the browser from reaching anything but this machine.
            browser = subprocess.Popen(
                ["chromium-headless-shell", "--no-sandbox", "--disable-gpu", "--disable-background-networking",
                 "--no-first-run", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
                 f"--user-data-dir={tmp_path}", f"http://127.0.0.1:{server.server_port}/"], start_new_session=True)
            try:
                return results.get(timeout=180)
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(browser.pid, signal.SIGKILL)
                browser.wait()
                server.shutdown()
    return run


@pytest.mark.parametrize("start, frames", [(0, FRAMES), (15, FRAMES // 4)])
def test_ffmpeg_decodes_the_same_frames_as_from_the_file(film, publish, start, frames):
    url = publish("film.mp4", film.read_bytes(), "video/mp4")
    local, remote = (ffmpeg("-ss", start, "-i", source, "-f", "framecrc", "-") for source in [film, url])
    assert remote == local
    assert sum(not line.startswith("#") for line in remote.splitlines()) == frames


def test_ffmpeg_and_chromium_play_a_private_playlist_through_a_folder_link(film, s3, bucket, tmp_path, in_chromium):
    playlist = tmp_path / "index.m3u8"
    ffmpeg("-i", film, "-c", "copy", "-f", "hls", "-hls_time", 4, "-hls_list_size", 0, playlist)
    for path in tmp_path.iterdir():
        s3.put_object(Bucket=bucket, Key=f"film/{path.name}", Body=path.read_bytes())
    link = subprocess.run([BINARY, "share", "create", f"s3://{bucket}/film/", "--endpoint", s3.meta.endpoint_url], capture_output=True,
                          env={"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}, text=True, check=True).stdout.strip()
    local, remote = (ffmpeg("-i", source, "-f", "framecrc", "-") for source in [playlist, link + playlist.name])
    assert remote == local
    assert sum(not line.startswith("#") for line in remote.splitlines()) == FRAMES
    script = """
        const video = Object.assign(document.createElement("video"), {src: url, muted: true, preload: "auto"});
        await new Promise((resolve, reject) => Object.assign(video, {oncanplay: resolve, onerror: () => reject(video.error.message)}));
        return [video.duration, video.videoWidth];"""
    assert in_chromium(script, link + playlist.name) == [20, 320]


@pytest.mark.parametrize("segment_seconds", [1, 20])
def test_ffmpeg_publishes_hls(film, holdfast, s3, bucket, segment_seconds):
    """ffmpeg sends no length and no signature, and waits for no response."""
    admin(holdfast, "bucket", "streamed-uploads", bucket, "on")
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": {
        "Effect": "Allow", "Principal": "*", "Action": ["s3:PutObject", "s3:GetObject"],
        "Resource": f"arn:aws:s3:::{bucket}/*"}}))
    url = f"{s3.meta.endpoint_url}/{bucket}/film/index.m3u8"
    ffmpeg("-i", film, "-c", "copy", "-f", "hls", "-hls_time", segment_seconds, "-hls_list_size", 0, "-method", "PUT", url)

    def is_complete():
        if s3.list_objects_v2(Bucket=bucket)["KeyCount"] <= 20 // segment_seconds:
            return False
        return b"#EXT-X-ENDLIST" in s3.get_object(Bucket=bucket, Key="film/index.m3u8")["Body"].read()

    deadline = time.monotonic() + 60
    while not is_complete():
        assert time.monotonic() < deadline
        time.sleep(0.1)
    assert ffmpeg("-i", url, "-f", "md5", "-") == ffmpeg("-i", film, "-f", "md5", "-")


def test_chromium_seeks_in_a_video(film, publish, in_chromium):
    script = """
        const video = Object.assign(document.createElement("video"), {src: url, muted: true, preload: "auto"});
        const event = name => new Promise((resolve, reject) => {
            video.addEventListener(name, resolve);
            video.onerror = () => reject(video.error.message);
        });
        await event("loadedmetadata");
        video.currentTime = 15;
        await event("seeked");
        return [video.duration, video.seekable.end(0), video.currentTime];"""
    assert in_chromium(script, publish("film.mp4", film.read_bytes(), "video/mp4")) == [20, 20, 15]


def test_chromium_gets_each_range_that_a_script_asks_for(publish, in_chromium):
    """Once it has cached one range, Chromium adds If-Range to requests for others."""
    body = random.Random(1).randbytes(8 << 20)
    starts = [0, 4 << 20, 1 << 20]
    script = f"""
        const results = [];
        for (const start of {starts}) {{
            const response = await fetch(url, {{headers: {{Range: `bytes=${{start}}-${{start + 65535}}`}}}});
            const bytes = new Uint8Array(await response.arrayBuffer());
            results.push([response.status, bytes.length, bytes[0]]);
        }}
        return results;"""
    url = publish("data", body, "application/octet-stream")
    assert in_chromium(script, url) == [[206, 65536, body[start]] for start in starts]


def test_chromium_fetches_an_image_that_it_has_shown(publish, in_chromium):
    image = '<svg xmlns="http://www.w3.org/2000/svg" width="7" height="7"/>'
    script = """
        const image = Object.assign(new Image(), {src: url});
        await image.decode();
        return [image.naturalWidth, await (await fetch(url)).text()];"""
    assert in_chromium(script, publish("image.svg", image.encode(), "image/svg+xml")) == [7, image]
