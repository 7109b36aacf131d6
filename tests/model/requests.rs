//! Sends a run's requests to S3 and to the admin API, and records them.

use std::collections::HashMap;
use std::io::{self, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::coverage::operation;
use crate::faults::Faults;
use crate::features::snapshots::by_header;
use crate::outcome::{Span, now_ms};
use crate::plan::{Feature, setting};
use crate::run::Run;
use crate::s3::lists::decoded;
use crate::support::client::{Call, Client};
use crate::support::cluster::Role;
use crate::support::digest::md5_base64;
use crate::support::http::{self, Response};
use crate::support::server::{ACCESS_KEY, SECRET_KEY, Server};

/// How the writes of the current step are sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mode {
    Direct,
    /// Staged in the group with this id.
    Staged(String),
    /// As a retry after a cancelled attempt.
    AfterCancelling,
}

/// One kept-alive connection to each listener.
pub(crate) struct Connections {
    /// The S3 listeners that are in use.
    pub(crate) gateways: Vec<SocketAddr>,
    idle: HashMap<SocketAddr, TcpStream>,
}

impl Connections {
    pub(crate) fn new(server: &mut Server) -> Self {
        let gateways = match server.is_cluster() {
            true => server
                .cluster()
                .all(Role::Gateway)
                .map(|it| it.listen)
                .collect(),
            false => vec![server.s3],
        };
        Self {
            gateways,
            idle: HashMap::new(),
        }
    }

    fn send(&mut self, client: &Client, call: &Call) -> Response {
        const CLOSE: &[u8] = b"connection: close\r\n";
        let mut request = client.signed(call);
        let head = &request[..request.len() - call.body.len()];
        let at = head
            .windows(CLOSE.len())
            .rposition(|it| it == CLOSE)
            .unwrap();
        request.drain(at..at + CLOSE.len());
        let idle = self.idle.remove(&client.address).filter(is_open);
        let mut stream = idle.unwrap_or_else(|| http::connect(client.address).unwrap());
        // The server may refuse a request and close before it has read the body.
        let sent = stream.write_all(&request);
        let response = http::read_response(&mut BufReader::new(&stream), &call.method)
            .unwrap_or_else(|error| panic!("no response to {}: {error}, {sent:?}", call.shown()));
        if (response.status < 300 || call.method != "PUT" && call.method != "POST")
            && response.header("connection") != Some("close")
        {
            self.idle.insert(client.address, stream);
        }
        response
    }
}

/// Returns whether an idle connection is still open. A server restart closes them.
fn is_open(stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    let peeked = stream.peek(&mut [0]);
    stream.set_nonblocking(false).unwrap();
    peeked.is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock)
}

impl Run {
    /// Sends a request as root or in a session with all rights. Drive faults do not excuse its
    /// failure.
    pub(crate) fn call(&mut self, call: &Call) -> Response {
        let (bucket, _) = bucket_and_key(call);
        let in_session = self.routing.percent(30) && self.buckets.contains_key(bucket);
        let session = self
            .sessions
            .as_ref()
            .filter(|_| in_session)
            .map(|it| it.unlimited.clone());
        if session.is_some() {
            self.used(bucket, Feature::Sessions);
        }
        let client = session.unwrap_or_else(|| self.client.clone());
        let changed = match &self.mode {
            Mode::Staged(id) => Some(call.clone().header("x-holdfast-group", id)),
            _ => self.routing.percent(30).then(|| by_header(call)).flatten(),
        };
        let sent_ms = now_ms() - self.server.clock_off_ms();
        if self.mode == Mode::AfterCancelling {
            self.cancel_harmlessly(call);
        }
        let response = self.call_as(&client, changed.as_ref().unwrap_or(call));
        self.span.sent_ms = sent_ms;
        response
    }

    /// Sends a request as another caller.
    pub(crate) fn call_as(&mut self, client: &Client, call: &Call) -> Response {
        self.coverage.operations.insert(operation(call));
        let mut client = client.clone();
        client.address = *self.routing.pick(&self.connections.gateways);
        self.recorded(call, |run| run.connections.send(&client, call))
    }

    pub(crate) fn call_form(
        &mut self,
        bucket: &str,
        fields: &[(String, String)],
        file: &[u8],
    ) -> Response {
        self.coverage.operations.insert("PostObject");
        let mut shown = Call::object("POST", bucket, &fields[0].1).body(file);
        shown.headers = fields.to_vec();
        self.recorded(&shown, |run| run.client.post_form(bucket, fields, file))
    }

    pub(crate) fn recorded(
        &mut self,
        call: &Call,
        mut send: impl FnMut(&mut Self) -> Response,
    ) -> Response {
        self.note(call.shown());
        self.coverage.requests += 1;
        let (sent_ms, off_ms) = (now_ms(), self.server.clock_off_ms());
        // With a short `unknown_age_seconds`, the inventory can abort a write on a busy machine.
        let response = self.poll(|run| match send(run) {
            late if late.status == 503 && late.shown().contains("write timed out") => {
                Err(late.shown())
            }
            response => Ok(response),
        });
        self.span = Span {
            sent_ms: sent_ms - off_ms,
            answered_ms: now_ms() + off_ms,
        };
        let code = if response.status < 300 {
            response.header("x-amz-version-id").unwrap_or("")
        } else {
            response.code()
        };
        self.note(format!("  -> {} {code}", response.status));
        if !matches!(&*call.method, "GET" | "HEAD") {
            let (bucket, key) = bucket_and_key(call);
            if let Some(step) = self.taken.last_mut() {
                step.written.insert(bucket.to_owned());
            }
            // A POST to a bucket, such as the commit of a group, may change any key.
            if response.status >= 400 && (!key.is_empty() || call.method == "POST") {
                self.refused.insert((bucket.to_owned(), decoded(key, true)));
            }
        }
        response
    }

    #[track_caller]
    pub(crate) fn expect(&mut self, status: u16, call: &Call) -> Response {
        let response = self.call(call);
        assert_eq!(response.status, status, "{}", response.shown());
        response
    }

    /// Sends a write. Returns `None` if it got 503 during a drive fault, in which case it had no
    /// effect.
    pub(crate) fn write(&mut self, call: &Call) -> Option<Response> {
        let response = self.call(call);
        self.unless_excused(response)
    }

    /// Returns the response to a write, or `None` if it is a 503 that a drive fault explains.
    pub(crate) fn unless_excused(&self, response: Response) -> Option<Response> {
        (response.status != 503 || !self.has_faulty_drives()).then_some(response)
    }

    pub(crate) fn has_faulty_drives(&self) -> bool {
        self.faults.as_ref().is_some_and(Faults::any)
    }

    /// Sends an admin request. `path` is relative to `/admin/v1/` and already encoded. An error
    /// begins with the status.
    pub(crate) fn try_admin_at(
        &mut self,
        address: SocketAddr,
        method: &str,
        path: &str,
        body: Value,
    ) -> Result<Value, String> {
        let mut call = Call::new(method, &format!("/admin/v1/{path}"));
        if !body.is_null() {
            self.note(body.to_string());
            call = call.body(body.to_string().as_bytes());
        }
        let response = self.recorded(&call, |run| {
            run.connections.send(&admin_client(address), &call)
        });
        match response.status {
            200..300 => Ok(serde_json::from_slice(&response.body).unwrap()),
            _ => Err(response.shown()),
        }
    }

    pub(crate) fn try_admin(
        &mut self,
        method: &str,
        path: &str,
        body: Value,
    ) -> Result<Value, String> {
        self.try_admin_at(self.server.admin, method, path, body)
    }

    /// Sends an admin request that must succeed. Retries 503 in a cluster, which a gateway returns
    /// after a restart until a worker has taken over.
    #[track_caller]
    pub(crate) fn admin(&mut self, method: &str, path: &str, body: Value) -> Value {
        let outcome = self.poll(|run| match run.try_admin(method, path, body.clone()) {
            Err(error) if error.starts_with("503") && run.server.is_cluster() => Err(error),
            outcome => Ok(outcome),
        });
        outcome.expect(path)
    }

    #[track_caller]
    pub(crate) fn report(&mut self, path: &str) -> Value {
        self.admin("GET", path, Value::Null)
    }

    /// Polls a report until it satisfies `holds`.
    #[track_caller]
    pub(crate) fn await_report(&mut self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        self.poll(|run| {
            let report = run.report(path);
            if holds(&report) {
                Ok(report)
            } else {
                Err(report.to_string())
            }
        })
    }

    /// Starts a worker's next pass now. Ignores errors, because they only cost time.
    pub(crate) fn wake(&mut self, worker: &str) {
        self.try_admin("POST", &format!("workers/{worker}/run"), Value::Null)
            .ok();
    }

    /// Repeats `attempt` until it succeeds.
    #[track_caller]
    pub(crate) fn poll<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<T, String>) -> T {
        let began = Instant::now();
        loop {
            let error = match attempt(self) {
                Ok(value) => return value,
                Err(error) => error,
            };
            let waited = began.elapsed();
            assert!(
                waited.as_secs() < setting("TIMEOUT_SECONDS").unwrap_or(300),
                "timed out: {error}"
            );
            thread::sleep((waited / 3).clamp(Duration::from_millis(40), Duration::from_secs(3)));
        }
    }
}

pub(crate) fn admin_client(address: SocketAddr) -> Client {
    let mut client = Client::new(address, ACCESS_KEY, SECRET_KEY);
    "holdfast-admin".clone_into(&mut client.signer.service);
    client
}

/// Splits a request's path. The key is still encoded, and is empty for a bucket request.
pub(crate) fn bucket_and_key(call: &Call) -> (&str, &str) {
    let path = &call.path[1..];
    path.split_once('/').unwrap_or((path, ""))
}

pub(crate) fn on_bucket(method: &str, bucket: &str) -> Call {
    Call::new(method, &format!("/{bucket}"))
}

pub(crate) fn with_md5(call: Call, body: impl AsRef<[u8]>) -> Call {
    call.header("content-md5", &md5_base64(body.as_ref()))
        .body(body.as_ref())
}

#[track_caller]
pub(crate) fn items(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().expect("it is a list").iter()
}

#[track_caller]
pub(crate) fn text(value: &Value) -> String {
    value.as_str().expect("it is a string").to_owned()
}
