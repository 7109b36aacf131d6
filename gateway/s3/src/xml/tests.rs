//! Tests that `MalformedXML` names the offending element in every kind of document.

use super::{configuration, cors, encryption, notification, object_lock, request, tags};
use crate::error::{ErrorCode, S3Error};
use crate::op::Tagged;

/// Asserts that the message is AWS's standard sentence followed by `detail`, and that `Element`
/// holds the path with which `detail` begins.
#[track_caller]
fn says<T: std::fmt::Debug>(read: fn(&[u8]) -> Result<T, S3Error>, document: &str, detail: &str) {
    let error = read(document.as_bytes()).unwrap_err();
    assert_eq!(error.code(), ErrorCode::MalformedXML);
    let aws = ErrorCode::MalformedXML.message();
    assert_eq!(error.text(), format!("{aws}: {detail}."));
    assert_eq!(error.extra("Element"), detail.split(' ').next());
}

#[test]
fn mistakes_in_the_structure_name_the_element() {
    for (document, detail) in [
        (
            "",
            "Delete can't be parsed at line 1: the document is empty",
        ),
        ("<Remove/>", "Delete must be the root element, not Remove"),
        (
            "<Delete>\n<Object>",
            "Delete/Object can't be parsed at line 2: the end tag is missing",
        ),
        (
            "<Delete><Object><Key>a&nbsp;</Key></Object></Delete>",
            "Delete/Object/Key can't be parsed at line 1: the entity &nbsp; is unknown",
        ),
        (
            "<Delete><Object></Objekt></Delete>",
            "Delete/Object can't be parsed at line 1: ill-formed XML: expected `</Object>`, but `</Objekt>` was found",
        ),
        (
            "<Delete><Object><Key>a & b</Key></Object></Delete>",
            "Delete/Object/Key can't be parsed at line 1: ill-formed XML: entity or character reference not closed: `;` not found before end of input",
        ),
        (
            "<Delete><Objects/></Delete>",
            "Delete/Objects is not allowed here",
        ),
        (
            "<Delete>a</Delete>",
            "Delete must contain only elements, not the text \"a\"",
        ),
        (
            "<Delete/>",
            "Delete must have 1 to 1000 Object elements, not 0",
        ),
        (
            "<Delete><Quiet/><Quiet/></Delete>",
            "Delete/Quiet must be given only once",
        ),
        (
            "<Delete><Object><Key>a</Key></Object><Object><key>b</key></Object></Delete>",
            "Delete/Object[2]/Key is missing (found key)",
        ),
        (
            "<Delete><Object><Key><a/></Key></Object></Delete>",
            "Delete/Object/Key must contain only text, not the element a",
        ),
    ] {
        says(request::delete, document, detail);
    }
}

#[test]
fn a_long_value_is_shortened() {
    let document = format!("<Delete><Quiet>{}</Quiet></Delete>", "é".repeat(10_000));
    let detail = format!(
        "Delete/Quiet is \"{}...\"; expected true or false",
        "é".repeat(120)
    );
    says(request::delete, &document, &detail);
}

#[test]
fn each_document_names_its_wrong_value() {
    says(
        request::versioning_configuration,
        "<VersioningConfiguration><Status>On</Status></VersioningConfiguration>",
        "VersioningConfiguration/Status is \"On\"; expected Enabled or Suspended",
    );
    says(
        request::complete_multipart_upload,
        "<CompleteMultipartUpload><Part><PartNumber>x</PartNumber></Part></CompleteMultipartUpload>",
        "CompleteMultipartUpload/Part/PartNumber is \"x\"; expected a whole number",
    );
    says(
        |body| tags::tagging(body, Tagged::Object),
        "<Tagging><Tags/></Tagging>",
        "Tagging/Tags is not allowed here",
    );
    says(
        cors::cors_configuration,
        "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin></CORSRule></CORSConfiguration>",
        "CORSConfiguration/CORSRule/AllowedMethod is missing",
    );
    says(
        encryption::encryption_configuration,
        "<ServerSideEncryptionConfiguration><Rule><BucketKeyEnabled>yes</BucketKeyEnabled></Rule>\
         </ServerSideEncryptionConfiguration>",
        "ServerSideEncryptionConfiguration/Rule/BucketKeyEnabled is \"yes\"; expected true or false",
    );
    says(
        notification::notification_configuration,
        "<NotificationConfiguration><QueueConfiguration><Queue>q</Queue></QueueConfiguration>\
         </NotificationConfiguration>",
        "NotificationConfiguration/QueueConfiguration/Event is missing",
    );
    says(
        object_lock::retention,
        "<Retention><Mode>governance</Mode></Retention>",
        "Retention/Mode is \"governance\"; expected GOVERNANCE or COMPLIANCE",
    );
    says(
        object_lock::legal_hold,
        "<LegalHold><Status>1</Status></LegalHold>",
        "LegalHold/Status is \"1\"; expected ON or OFF",
    );
    says(
        configuration::ownership_controls,
        "<OwnershipControls/>",
        "OwnershipControls/Rule is missing",
    );
}
