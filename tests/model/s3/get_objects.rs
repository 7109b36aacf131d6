//! GetObjects: each member of the archive is what a GetObject of that key would return.

use std::io::Read as _;

use crate::run::Run;
use crate::support::client::Call;
use crate::support::xml::escape;

impl Run {
    pub(crate) fn get_objects(&mut self) {
        let bucket = self.some_view();
        let (mut xml, mut expected) = (String::new(), Vec::new());
        for _ in 0..self.random.between(1, 8) {
            let key = self.some_key(&bucket);
            // XML 1.0 can't carry all control characters, and the `tar` crate can't read a line end in a name.
            if key.contains(|c: char| c < ' ' || c == '\u{FFFF}') {
                continue;
            }
            let first = self
                .random
                .percent(30)
                .then(|| self.random.below(3000) as usize);
            let range = first.map(|first| format!("<Range>bytes={first}-</Range>"));
            let range = range.unwrap_or_default();
            xml.push_str(&format!(
                "<Object><Key>{}</Key>{range}</Object>",
                escape(&key)
            ));
            let outcome = match (self.buckets[&bucket].current(&key), first) {
                (None, _) => Err("NoSuchKey"),
                (Some(version), _) if version.customer_key.is_some() => Err("InvalidRequest"),
                (Some(version), Some(first)) if first >= version.body.len() => Err("InvalidRange"),
                (Some(version), _) => Ok(version.body[first.unwrap_or(0)..].to_vec()),
            };
            expected.push((key, outcome));
        }
        if expected.is_empty() {
            return;
        }
        let call = Call::new("POST", &format!("/{bucket}"))
            .flag("x-holdfast-get-objects")
            .body(format!("<GetObjects>{xml}</GetObjects>").as_bytes());
        let answer = self.call(&call);
        assert_eq!(answer.status, 200, "{}", answer.shown());
        let mut archive = tar::Archive::new(&answer.body[..]);
        let mut members = archive.entries().expect("it is an archive");
        for (key, outcome) in expected {
            let member = members.next().expect("each key has a member");
            let mut member = member.expect("its header is valid");
            let name = String::from_utf8_lossy(&member.path_bytes()).into_owned();
            let mut bytes = Vec::new();
            member.read_to_end(&mut bytes).expect("it is complete");
            match outcome {
                Ok(body) => assert!(
                    name == key && bytes == body,
                    "{name:?} instead of {key:?}, or other bytes"
                ),
                Err(code) => {
                    assert_eq!(name, format!("__errors__/{key}"));
                    let text = String::from_utf8_lossy(&bytes);
                    assert!(text.starts_with(code), "{text} instead of {code}");
                }
            }
        }
        assert!(members.next().is_none());
    }
}
