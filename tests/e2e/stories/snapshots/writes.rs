//! The model's writes of objects: every operation that can change what a key shows.

use super::model::{Kind, Model};
use super::state::{KEYS, Object, View};
use super::{assert_error, on_bucket, with_body};
use crate::stories::encryption::Sse;
use crate::support::client::{Call, encode};
use crate::support::digest::multipart_etag;
use crate::support::http::Response;
use crate::support::xml::Element;

/// The fragments of an object of this length are files. Smaller ones are packed.
pub(super) const LARGE_LEN: u64 = 600_000;

impl Model {
    #[track_caller]
    pub(super) fn send(&mut self, status: u16, call: &Call) -> Response {
        self.log.push(call.shown());
        self.client.expect(status, call)
    }

    pub(super) fn configure(&mut self, bucket: &str, word: &str, document: &str) {
        let call = on_bucket("PUT", bucket).flag(word);
        self.send(200, &with_body(call, document.as_bytes()));
    }

    pub(super) fn random_write(&mut self, bucket: &str) {
        let key = self.random_key();
        let is_present = self.buckets[bucket].present.contains_key(key);
        let has_versions = matches!(self.buckets[bucket].kind, Kind::Versioned | Kind::Locked);
        match self.random.below(100) {
            0..12 => self.copy(bucket, key),
            12..18 => self.upload(bucket, key, None),
            18..30 if is_present => self.rename(bucket, key),
            30..45 if is_present => self.retag(bucket, key),
            45..55 => self.delete(bucket, key),
            55..60 => self.delete_several(bucket),
            60..70 => self.group(bucket),
            70..76 if has_versions => self.write_and_delete_the_version(bucket, key),
            _ => {
                let len = self.random_len();
                self.put(bucket, key, len);
            }
        }
    }

    fn random_key(&mut self) -> &'static str {
        self.random.pick::<&str>(&KEYS)
    }

    fn random_len(&mut self) -> u64 {
        match self.random.below(40) {
            0 => 0,
            1 => LARGE_LEN,
            2 | 3 => self.random.between(60_000, 140_000),
            _ => self.random.between(1, 3000),
        }
    }

    fn random_encryption(&mut self) -> Sse {
        *self.random.pick(&[Sse::None, Sse::None, Sse::Server])
    }

    /// An object of any bucket, fork or snapshot, as a copy source.
    fn random_source(&mut self) -> Option<(String, Object)> {
        let views: Vec<View> = self.views();
        let view = self.random.pick(&views);
        let key = self.random_key();
        let object = self.state(view).get(key)?.clone();
        Some((path(&view.name(), key), object))
    }

    fn set(&mut self, bucket: &str, key: &str, object: Option<Object>) {
        let present = &mut self.bucket(bucket).present;
        match object {
            Some(object) => present.insert(key.to_owned(), object),
            None => present.remove(key),
        };
    }

    pub(super) fn put(&mut self, bucket: &str, key: &str, len: u64) -> Response {
        let (response, object) = self.send_put(Call::object("PUT", bucket, key), len);
        self.set(bucket, key, Some(object));
        response
    }

    fn send_put(&mut self, call: Call, len: u64) -> (Response, Object) {
        let bytes = self.random.bytes(len as usize);
        let mut call = self.random_encryption().on_write(with_body(call, &bytes));
        let tag = self.random.percent(30).then(|| self.new_name("tag"));
        if let Some(tag) = &tag {
            call = call.header("x-amz-tagging", &format!("t={tag}"));
        }
        let response = self.send(200, &call);
        let (bytes, etag) = (bytes.into(), response.etag());
        (response, Object { bytes, etag, tag })
    }

    /// A multipart upload. Its last part is often copied from another view.
    pub(super) fn upload(&mut self, bucket: &str, key: &str, first_part: Option<&[u8]>) {
        let begin = Call::object("POST", bucket, key).flag("uploads");
        let begin = self.random_encryption().on_write(begin);
        let begun = Element::parse(&self.send(200, &begin).body);
        let call =
            |method| Call::object(method, bucket, key).query("uploadId", begun.text_of("UploadId"));
        let (mut bytes, mut etags) = (Vec::new(), Vec::new());
        if let Some(first) = first_part {
            let part = with_body(call("PUT").query("partNumber", "1"), first);
            etags.push(self.send(200, &part).etag());
            bytes.extend_from_slice(first);
        }
        let last = call("PUT").query("partNumber", &(etags.len() + 1).to_string());
        let is_small = |it: &(String, Object)| (1..=LARGE_LEN as usize).contains(&it.1.bytes.len());
        if let Some((source, object)) = self.random_source().filter(is_small) {
            let copied = self.send(200, &last.header("x-amz-copy-source", &source));
            etags.push(etag_in(&copied));
            bytes.extend_from_slice(&object.bytes);
        } else {
            let part = self.random.bytes(2000);
            etags.push(self.send(200, &with_body(last, &part)).etag());
            bytes.extend(part);
        }
        let part = |(number, etag)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        };
        let parts: String = (1..).zip(&etags).map(part).collect();
        let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let etag = etag_in(&self.send(200, &call("POST").body(document.as_bytes())));
        assert_eq!(etag, multipart_etag(&etags));
        let (bytes, tag) = (bytes.into(), None);
        self.set(bucket, key, Some(Object { bytes, etag, tag }));
    }

    fn copy(&mut self, bucket: &str, key: &str) {
        if let Some(object) = self.send_copy(Call::object("PUT", bucket, key)) {
            self.set(bucket, key, Some(object));
        }
    }

    fn send_copy(&mut self, call: Call) -> Option<Object> {
        let (source, object) = self.random_source().filter(|it| it.0 != call.path)?;
        let call = self.random_encryption().on_write(call);
        let etag = etag_in(&self.send(200, &call.header("x-amz-copy-source", &source)));
        Some(Object { etag, ..object })
    }

    fn rename(&mut self, bucket: &str, from: &str) {
        let to = self.random_key();
        if to != from {
            let call = Call::object("PUT", bucket, to).flag("renameObject");
            self.send(
                200,
                &call.header("x-amz-rename-source", &path(bucket, from)),
            );
            let object = self.bucket(bucket).present.remove(from);
            self.set(bucket, to, object);
        }
    }

    fn retag(&mut self, bucket: &str, key: &str) {
        let call = |method| Call::object(method, bucket, key).flag("tagging");
        let tag = self.random.percent(70).then(|| self.new_name("tag"));
        if let Some(tag) = &tag {
            let tags = format!(
                "<Tagging><TagSet><Tag><Key>t</Key><Value>{tag}</Value></Tag></TagSet></Tagging>"
            );
            self.send(200, &with_body(call("PUT"), tags.as_bytes()));
        } else {
            self.send(204, &call("DELETE"));
        }
        self.bucket(bucket).present.get_mut(key).unwrap().tag = tag;
    }

    pub(super) fn delete(&mut self, bucket: &str, key: &str) {
        self.send(204, &Call::object("DELETE", bucket, key));
        self.set(bucket, key, None);
    }

    fn delete_several(&mut self, bucket: &str) {
        let keys = [(); 3].map(|()| self.random_key());
        let objects = keys.map(|key| format!("<Object><Key>{key}</Key></Object>"));
        self.delete_objects(bucket, &objects.concat());
        for key in keys {
            self.set(bucket, key, None);
        }
    }

    /// DeleteObjects with these `Object` elements.
    pub(super) fn delete_objects(&mut self, bucket: &str, objects: &str) {
        let document = format!("<Delete>{objects}</Delete>");
        let call = self.bypassing(bucket, on_bucket("POST", bucket).flag("delete"));
        let response = self.send(200, &with_body(call, document.as_bytes()));
        assert_eq!(Element::parse(&response.body).child("Error"), None);
    }

    fn bypassing(&self, bucket: &str, call: Call) -> Call {
        match self.buckets[bucket].kind {
            Kind::Locked => call.header("x-amz-bypass-governance-retention", "true"),
            _ => call,
        }
    }

    /// A snapshot that is taken before the commit must have none of the writes.
    fn group(&mut self, bucket: &str) {
        let opened = self.send(200, &on_bucket("POST", bucket).flag("x-holdfast-group"));
        let opened = Element::parse(&opened.body);
        let id = opened.text_of("GroupId");
        let mut staged = Vec::new();
        for _ in 0..3 {
            let key = self.random_key();
            let call = |method| Call::object(method, bucket, key).header("x-holdfast-group", id);
            match self.random.below(4) {
                0 => {
                    self.send(204, &call("DELETE"));
                    staged.push((key, None));
                }
                1 => staged.extend(self.send_copy(call("PUT")).map(|it| (key, Some(it)))),
                _ => staged.push((key, Some(self.send_put(call("PUT"), 500).1))),
            }
        }
        if self.random.percent(20) {
            self.snapshot(bucket);
        }
        self.send(
            200,
            &on_bucket("POST", bucket).query("x-holdfast-group-commit", id),
        );
        for (key, object) in staged {
            self.set(bucket, key, object);
        }
    }

    /// Adds a version or a delete marker, takes a snapshot, and deletes that version by its id. The snapshot keeps
    /// it, and the key shows the previous version again.
    pub(super) fn write_and_delete_the_version(&mut self, bucket: &str, key: &str) {
        let before = self.buckets[bucket].present.get(key).cloned();
        let is_marker = before.is_some() && self.random.percent(40);
        let written = if is_marker {
            self.set(bucket, key, None);
            self.send(204, &Call::object("DELETE", bucket, key))
        } else {
            self.put(bucket, key, 700)
        };
        self.snapshot(bucket);
        let id = written.header("x-amz-version-id").unwrap();
        let delete = Call::object("DELETE", bucket, key).query("versionId", id);
        if self.buckets[bucket].kind == Kind::Locked && !is_marker {
            assert_error(&self.client.send(&delete), 403, "AccessDenied");
        }
        self.send(204, &self.bypassing(bucket, delete));
        self.set(bucket, key, before);
    }
}

fn path(bucket: &str, key: &str) -> String {
    format!("/{bucket}/{}", encode(key, true))
}

fn etag_in(response: &Response) -> String {
    let document = Element::parse(&response.body);
    document.text_of("ETag").trim_matches('"').to_owned()
}
