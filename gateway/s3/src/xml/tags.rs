//! Reads and writes tagging documents.

use super::reader::Element;
use super::writer::XmlWriter;
use crate::error::S3Error;
use crate::op::{TagSet, Tagged};

/// Reads the tags of a Tagging document.
///
/// # Errors
/// `MalformedXML`; as [`TagSet::new`].
pub fn tagging(body: &[u8], resource: Tagged) -> Result<TagSet, S3Error> {
    let mut root = Element::parse(body, "Tagging")?;
    let set = root.take("TagSet")?;
    root.finish()?;
    set.map_or_else(|| Ok(TagSet::default()), |set| tag_set(set, resource))
}

/// Reads the Tag children of an element.
///
/// # Errors
/// `MalformedXML`; as [`TagSet::new`].
pub fn tag_set(mut set: Element, resource: Tagged) -> Result<TagSet, S3Error> {
    let tags = set.take_all("Tag");
    set.finish()?;
    let pairs = tags
        .into_iter()
        .map(|mut tag| {
            let pair = (tag.require_text("Key")?, tag.require_text("Value")?);
            tag.finish()?;
            Ok(pair)
        })
        .collect::<Result<Vec<_>, S3Error>>()?;
    TagSet::new(pairs, resource)
}

/// The response of GetObjectTagging and GetBucketTagging.
pub fn tagging_document(tags: &TagSet) -> String {
    XmlWriter::document("Tagging", |xml| {
        xml.element("TagSet", |xml| {
            for (key, value) in tags.iter() {
                xml.element("Tag", |xml| {
                    xml.leaf("Key", key);
                    xml.leaf("Value", value);
                });
            }
        });
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    #[test]
    fn tags_are_read_as_they_are_written() {
        let pairs = [("b", "2"), ("a", ""), ("é x", "+-=._:/@")];
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let tags = TagSet::new(pairs, Tagged::Object).unwrap();
        let document = tagging_document(&tags);
        assert_eq!(tagging(document.as_bytes(), Tagged::Object).unwrap(), tags);
        assert!(
            document.contains("<TagSet><Tag><Key>a</Key><Value></Value></Tag><Tag><Key>b</Key>")
        );
        let none = tagging(b"<Tagging><TagSet/></Tagging>", Tagged::Object).unwrap();
        assert!(none.is_empty());
        assert_eq!(tagging(b"<Tagging/>", Tagged::Object).unwrap(), none);
    }

    #[test]
    fn invalid_documents_are_rejected() {
        for document in [
            "",
            "<Tagging><TagSet/><TagSet/></Tagging>",
            "<Tagging><TagSet><Tag><Key>k</Key></Tag></TagSet></Tagging>",
            "<Tagging><TagSet><Tag><Value>v</Value></Tag></TagSet></Tagging>",
            "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value><X/></Tag></TagSet></Tagging>",
            "<Tagging><TagSet><Other/></TagSet></Tagging>",
            "<Tagging><TagSet/>text</Tagging>",
            "<TagSet/>",
        ] {
            let error = tagging(document.as_bytes(), Tagged::Object).unwrap_err();
            assert_eq!(error.code(), ErrorCode::MalformedXML, "{document}");
        }
    }
}
