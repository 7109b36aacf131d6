//! Snapshots, point-in-time reads, restores, forks and the change feed on the real binary:
//! `tests/run full snapshots`.
//!
//! The reference model (`tests/model`) checks their contents. [`rights`] and [`retention`] test the
//! refusals. Regions are in `cluster::wan::snapshots`.
//!
//! Most requests go to the admin API directly, because a process for each would dominate the CPU
//! time.

mod retention;
mod rights;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use serde_json::Value;

use crate::support::client::{Call, Client};
use crate::support::digest::md5_base64;
use crate::support::http::Response;
use crate::support::lab::eventually;
use crate::support::server::{ACCESS_KEY, SECRET_KEY};
use crate::support::xml::Element;

/// The bucket name under which `bucket` is read at `point`.
pub(crate) fn alias(bucket: &str, point: &str) -> String {
    format!("{bucket}--{point}-s3alias")
}

/// A client of the admin API with the root key. Paths are relative to `/admin/v1/`.
#[derive(Debug, Clone)]
struct Admin(Client);

impl Admin {
    fn new(address: SocketAddr) -> Self {
        let client = Client::new(address, ACCESS_KEY, SECRET_KEY);
        Self(client.signing(|signer| signer.service = "holdfast-admin".to_owned()))
    }

    fn try_send(&self, method: &str, path: &str, body: &Value) -> io::Result<Response> {
        let call = Call::new(method, &format!("/admin/v1/{path}"));
        match body {
            Value::Null => self.0.try_send(&call),
            body => self.0.try_send(&call.body(body.to_string().as_bytes())),
        }
    }

    #[track_caller]
    fn expect(&self, status: u16, method: &str, path: &str, body: &Value) -> Value {
        let response = self.try_send(method, path, body).unwrap();
        let shown = response.shown();
        assert_eq!(response.status, status, "{method} {path} {body}: {shown}");
        serde_json::from_slice(&response.body).unwrap()
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.expect(200, "GET", path, &Value::Null)
    }

    /// Polls `path` until its document satisfies `holds`, and returns that document.
    fn await_document(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(path, || match self.get(path) {
            found if holds(&found) => Ok(found),
            found => Err(found.to_string()),
        })
    }

    #[track_caller]
    fn set_history(&self, bucket: &str, settings: &Value) -> Value {
        self.expect(200, "PUT", &format!("buckets/{bucket}/history"), settings)
    }

    /// The names of a bucket's snapshots, the newest first.
    fn snapshots(&self, bucket: &str) -> Vec<String> {
        let page = self.get(&format!("buckets/{bucket}/snapshots"));
        let snapshots = page["snapshots"].as_array().unwrap().iter();
        snapshots.map(|it| text(&it["name"])).collect()
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("it is a string").to_owned()
}

fn on_bucket(method: &str, bucket: &str) -> Call {
    Call::new(method, &format!("/{bucket}"))
}

fn create_snapshot(bucket: &str, name: &str) -> Call {
    on_bucket("POST", bucket).query("x-holdfast-snapshot", name)
}

fn delete_snapshot(bucket: &str, name: &str) -> Call {
    on_bucket("POST", bucket).query("x-holdfast-snapshot-delete", name)
}

fn with_body(call: Call, body: &[u8]) -> Call {
    call.header("content-md5", &md5_base64(body)).body(body)
}

#[track_caller]
fn assert_error(response: &Response, status: u16, code: &str) {
    let found = (response.status, response.code());
    assert_eq!(found, (status, code), "{}", response.shown());
}

/// The ETag of each key below `prefix`, from one page.
fn etags(client: &Client, bucket: &str, prefix: &str) -> BTreeMap<String, String> {
    let call = on_bucket("GET", bucket).query("prefix", prefix);
    let page = Element::parse(&client.expect(200, &call).body);
    assert_eq!(page.text_of("IsTruncated"), "false");
    let entry = |it: &Element| {
        (
            it.text_of("Key").to_owned(),
            it.text_of("ETag").trim_matches('"').to_owned(),
        )
    };
    page.all("Contents").map(entry).collect()
}
