//! Requests that the client cancels. A partly sent request has no effect. A fully sent request
//! takes effect entirely or not at all, so that the client's retry leaves exactly one change.

use std::io::{self, Write as _};
use std::net::Shutdown;
use std::thread;
use std::time::Duration;

use crate::coverage::operation;
use crate::outcome::{Span, now_ms};
use crate::plan::Feature;
use crate::reference::Version;
use crate::requests::{Mode, with_md5};
use crate::run::Run;
use crate::s3::objects::written_version;
use crate::s3::wishes::RequestedAttributes;
use crate::support::client::Call;
use crate::support::digest::md5_hex;
use crate::support::http;

/// Writes that have the same response and effect when they are repeated.
const IDEMPOTENT: [&str; 4] = [
    "CommitGroup",
    "CompleteMultipartUpload",
    "PutObjectTagging",
    "DeleteObjectTagging",
];

impl Run {
    pub(crate) fn cancel(&mut self) {
        let bucket = self.some_bucket();
        if self.random.percent(40)
            && !self.buckets[&bucket].has_quota()
            && !self.has_faulty_drives()
        {
            return self.cancel_conditional_write(&bucket);
        }
        self.mode = Mode::AfterCancelling;
        self.traffic(Some(&bucket), 1);
        self.mode = Mode::Direct;
    }

    /// Cancels `call` in a way that must not change the outcome of its retry.
    pub(crate) fn cancel_harmlessly(&mut self, call: &Call) {
        self.mode = Mode::Direct;
        if call.method == "GET" || IDEMPOTENT.contains(&operation(call)) {
            self.send_and_close(call, 0);
        } else if !call.body.is_empty() {
            let unsent = self.routing.between(1, call.body.len() as u64);
            self.send_and_close(call, unsent as usize);
        }
    }

    /// Cancels and retries a conditional write. The condition lets only one attempt succeed,
    /// however late the first one commits.
    pub(crate) fn cancel_conditional_write(&mut self, bucket: &str) {
        let key = self.some_key(bucket);
        let (deletes, body) = (self.random.percent(30), self.some_body());
        let (current, etag) = (self.buckets[bucket].current(&key), md5_hex(&body));
        let put = with_md5(Call::object("PUT", bucket, &key), &*body);
        let call = match current.map(|it| &it.etag) {
            Some(old) if deletes || *old == etag => {
                Call::object("DELETE", bucket, &key).header("if-match", &format!("\"{old}\""))
            }
            Some(old) => put.header("if-match", &format!("\"{old}\"")),
            None => put.header("if-none-match", "*"),
        };
        let sent_ms = now_ms() - self.server.clock_off_ms();
        let is_interrupted = self.send_and_close(&call, 0);
        let retried = self.call(&call);
        let expected = if call.method == "PUT" {
            [200, 412]
        } else {
            [204, 404]
        };
        assert!(expected.contains(&retried.status), "{}", retried.shown());
        let head = self.call(&Call::object("HEAD", bucket, &key));
        let id = head.header("x-amz-version-id");
        self.span = Span {
            sent_ms,
            ..self.span
        };
        if call.method == "PUT" {
            let headers = self.kept_headers(bucket, &RequestedAttributes::default());
            let version = Version {
                headers,
                ..written_version(body, None, None, &head.etag())
            };
            self.publish(bucket, &key, version, id.filter(|it| *it != "null"));
        } else {
            self.bucket_mut(bucket).delete(&key, id);
        }
        if is_interrupted {
            self.coverage.interrupted[usize::from(retried.status >= 400)] += 1;
            self.used(bucket, Feature::Cancellations);
        }
        self.refused.insert((bucket.to_owned(), key));
    }

    /// Sends a request and closes the connection within 8 ms, while its SQL statements are running.
    /// Returns whether the server abandoned the request instead of responding.
    fn send_and_close(&mut self, call: &Call, unsent: usize) -> bool {
        self.note(format!(
            "cancelled, {unsent} bytes unsent: {}",
            call.shown()
        ));
        let request = self.client.signed(call);
        let mut stream = http::connect(self.client.address).unwrap();
        // Each call fails if the server has refused the request and closed first.
        stream.write_all(&request[..request.len() - unsent]).ok();
        let longest = 250 << self.routing.below(6);
        thread::sleep(Duration::from_micros(self.routing.below(longest)));
        stream.shutdown(Shutdown::Write).ok();
        // Wait for the server to close, because a busy server could otherwise start the request
        // several steps later.
        io::copy(&mut stream, &mut io::sink()).is_ok_and(|len| len == 0)
    }
}
