//! Writes error documents.

use super::writer::XmlWriter;
use crate::encode::is_forbidden_in_xml;
use crate::error::S3Error;

/// Writes an error document: Code, Message, the error's extra elements, Resource (the request's
/// path, still encoded), RequestId and HostId.
pub fn error_document(error: &S3Error, resource: &str, request_id: &str, host_id: &str) -> String {
    let mut xml = XmlWriter::new();
    let fields = |xml: &mut XmlWriter| {
        xml.leaf("Code", error.code().as_str());
        xml.leaf("Message", &replace_invalid_chars(error.text()));
        for (element, text) in error.extras() {
            xml.leaf(element, &replace_invalid_chars(text));
        }
        xml.leaf("Resource", &replace_invalid_chars(resource));
        xml.leaf("RequestId", request_id);
        xml.leaf("HostId", host_id);
    };
    if error.is_for_control_api() {
        // Terraform falls back to PutBucketTagging only if it finds the code at this depth.
        xml.element("ErrorResponse", |xml| {
            xml.element("Error", fields);
        });
    } else {
        xml.element("Error", fields);
    }
    xml.finish()
}

/// Replaces characters that XML can't represent with U+FFFD, so that an error can be parsed
/// whatever it quotes.
fn replace_invalid_chars(text: &str) -> String {
    text.chars()
        .map(|c| {
            if is_forbidden_in_xml(c) {
                '\u{FFFD}'
            } else {
                c
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::ObjectKey;

    #[test]
    fn an_error_is_written_as_aws_does() {
        let error = S3Error::no_such_key(&ObjectKey::parse("a<b>\u{1}").unwrap());
        assert_eq!(
            error_document(&error, "/buc/a%3Cb%3E%01", "4442587FB7D0A2F9", "host="),
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>NoSuchKey</Code>\
             <Message>The specified key does not exist.</Message><Key>a&lt;b&gt;\u{FFFD}</Key>\
             <Resource>/buc/a%3Cb%3E%01</Resource><RequestId>4442587FB7D0A2F9</RequestId>\
             <HostId>host=</HostId></Error>"
        );
    }
}
