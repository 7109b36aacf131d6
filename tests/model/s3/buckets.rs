//! Steps that create, query and delete buckets, and change their versioning.

use crate::plan::Feature;

use crate::outcome::Refusals;
use crate::reference::Versioning;
use crate::run::{LIMITED, LOCKED, Run};
use crate::support::client::Call;
use crate::support::xml::Element;

impl Run {
    /// Changes the versioning of a bucket other than `plain`, and reads the state back.
    pub(crate) fn versioning(&mut self) {
        let any = self.some_bucket();
        let bucket = match self.random.below(20) {
            0 => LIMITED,
            1 => LOCKED,
            2..6 => "other.bucket",
            6..10 if any != "plain" => &any,
            _ => "versioned",
        };
        if self.is_busy(bucket) || self.buckets[bucket].import.is_some() {
            return;
        }
        let versioning = if self.random.percent(60) {
            Versioning::Enabled
        } else {
            Versioning::Suspended
        };
        self.set_versioning(bucket, versioning);
    }

    pub(crate) fn set_versioning(&mut self, bucket: &str, versioning: Versioning) {
        let xml = format!(
            "<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
             <Status>{versioning:?}</Status></VersioningConfiguration>"
        );
        let call = Call::new("PUT", &format!("/{bucket}")).flag("versioning");
        let answer = self.call(&call.body(xml.as_bytes()));
        let held = &self.buckets[bucket];
        let stays = held.object_lock.is_some() || held.link.is_some();
        let mut refusals = Refusals::default();
        let refused = held.is_fork() || stays && versioning == Versioning::Suspended;
        refusals.add_if(refused, (409, "InvalidBucketState"));
        if refusals.done(&answer) {
            self.bucket_mut(bucket).versioning = versioning;
        }
        let names = [bucket.to_owned(), self.some_bucket()];
        for name in &names {
            let answer = self.call(&Call::new("GET", &format!("/{name}")).flag("versioning"));
            assert_eq!(answer.status, 200, "{}", answer.shown());
            let expected = match self.buckets[name].versioning {
                Versioning::Unversioned => None,
                Versioning::Enabled => Some("Enabled"),
                Versioning::Suspended => Some("Suspended"),
            };
            assert_eq!(Element::parse(&answer.body).get("Status"), expected);
        }
    }

    pub(crate) fn bucket_operations(&mut self) {
        let bucket = self.some_bucket();
        let path = format!("/{bucket}");
        match self.random.below(6) {
            0 => {
                let answer = self.call(&Call::new("GET", "/"));
                assert_eq!(answer.status, 200, "{}", answer.shown());
                let result = Element::parse(&answer.body);
                let buckets = result.child("Buckets").expect("buckets are listed");
                let found: Vec<&str> = buckets.all("Bucket").map(|b| b.text_of("Name")).collect();
                let mut expected = self.buckets_where(|it| !it.is_snapshot());
                expected.extend(self.other_buckets.clone());
                expected.sort();
                assert_eq!(found, expected);
            }
            1 => {
                let answer = self.call(&Call::new("HEAD", &path));
                assert_eq!(answer.status, 200, "{}", answer.shown());
                let region = answer.header("x-amz-bucket-region");
                assert_eq!(region, Some("us-east-1"));
            }
            2 => {
                let answer = self.call(&Call::new("GET", &path).flag("location"));
                assert_eq!(answer.status, 200, "{}", answer.shown());
                let result = Element::parse(&answer.body);
                assert_eq!(
                    (result.name.as_str(), &*result.text),
                    ("LocationConstraint", "")
                );
            }
            3 => {
                let has_content = !self.buckets[&bucket].keys.is_empty();
                if has_content {
                    let answer = self.call(&Call::new("DELETE", &path));
                    let held = &self.buckets[&bucket];
                    let mut refusals = Refusals::default();
                    refusals.add((409, "BucketNotEmpty"));
                    if held.is_importing() || held.features.contains(&Feature::Snapshots) {
                        refusals.or((409, "InvalidBucketState"));
                    }
                    refusals.done(&answer);
                }
            }
            4 => {
                let answer = self.call(&Call::object("PUT", "no-such-bucket", "key").body(b"x"));
                self.refused(&answer, (404, "NoSuchBucket"));
            }
            _ => self.bucket_comes_and_goes(),
        }
    }

    fn bucket_comes_and_goes(&mut self) {
        let lockable = self.random.percent(50).to_string();
        for (method, status) in [
            ("PUT", 200),
            ("HEAD", 200),
            ("DELETE", 204),
            ("HEAD", 404),
            ("DELETE", 404),
        ] {
            let mut call = Call::new(method, "/comes-and-goes");
            if method == "PUT" {
                call = call.header("x-amz-bucket-object-lock-enabled", &lockable);
            }
            let answer = self.call(&call);
            assert_eq!(answer.status, status, "{method} {}", answer.shown());
        }
    }
}
