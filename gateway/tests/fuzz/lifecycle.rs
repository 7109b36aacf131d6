//! Fuzzes lifecycle rules. Every accepted configuration must survive a round trip through XML and
//! JSON.

use holdfast_s3::op::TransitionMinimum;
use holdfast_s3::xml::lifecycle::{lifecycle_configuration, lifecycle_document};

use super::fuzz;

const RULES: [&str; 3] = [
    "<LifecycleConfiguration><Rule><ID>a</ID><Filter><Prefix>logs/</Prefix></Filter>\
     <Status>Enabled</Status><Expiration><Days>1</Days></Expiration><NoncurrentVersionExpiration>\
     <NoncurrentDays>2</NoncurrentDays><NewerNoncurrentVersions>3</NewerNoncurrentVersions>\
     </NoncurrentVersionExpiration><AbortIncompleteMultipartUpload><DaysAfterInitiation>4\
     </DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule></LifecycleConfiguration>",
    "<LifecycleConfiguration><Rule><Prefix/><Status>Disabled</Status><Expiration><Date>\
     2030-01-01T00:00:00Z</Date></Expiration></Rule><Rule><Filter/><Status>Enabled</Status>\
     <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration></Rule>\
     </LifecycleConfiguration>",
    "<LifecycleConfiguration><Rule><Filter><And><Prefix>p</Prefix><Tag><Key>k</Key><Value>v\
     </Value></Tag><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan><ObjectSizeLessThan>9\
     </ObjectSizeLessThan></And></Filter><Status>Enabled</Status><Expiration><Days>7</Days>\
     </Expiration></Rule></LifecycleConfiguration>",
];

const WORDS: [&str; 28] = [
    "<Rule>",
    "</Rule>",
    "<Filter/>",
    "<And>",
    "</And>",
    "<Prefix>",
    "<Tag><Key>a</Key><Value/></Tag>",
    "<Status>Enabled</Status>",
    "<Status>Disabled</Status>",
    "<Expiration>",
    "</Expiration>",
    "<Days>1</Days>",
    "<Days>-1</Days>",
    "<Days>2147483648</Days>",
    "<Date>2030-01-01</Date>",
    "<Date>9999999-12-31T00:00:00Z</Date>",
    "<ExpiredObjectDeleteMarker>false</ExpiredObjectDeleteMarker>",
    "<NoncurrentDays>99999999999999999999</NoncurrentDays>",
    "<ObjectSizeLessThan>0</ObjectSizeLessThan>",
    "<ObjectSizeGreaterThan>18446744073709551616</ObjectSizeGreaterThan>",
    "<Transition/>",
    "<ID/>",
    "<ID>\u{1F980}</ID>",
    "&#xD;",
    "&amp;",
    "1e9",
    "+1",
    " ",
];

#[test]
fn lifecycles() {
    let seeds: Vec<Vec<u8>> = RULES.map(|rules| rules.as_bytes().to_vec()).into();
    fuzz("lifecycles", &seeds, &WORDS, |input| {
        let minimum = TransitionMinimum::default();
        let Ok(read) = lifecycle_configuration(input, minimum) else {
            return false;
        };
        let written = lifecycle_document(&read);
        let again = lifecycle_configuration(written.as_bytes(), minimum);
        // XML can't represent most control characters, which keys may contain.
        if !written.contains('\u{FFFD}') {
            assert_eq!(again.as_ref().ok(), Some(&read), "{written}");
        }
        let kept = serde_json::to_string(&read).unwrap();
        assert_eq!(serde_json::from_str(&kept).ok(), Some(read), "{kept}");
        true
    });
}
