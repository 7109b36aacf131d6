//! The XML response about an atomic group, an extension of S3. The writes of a group become visible
//! together when it is committed.

use super::writer::XmlWriter;
use crate::name::VersionId;
use crate::op::GroupOutput;

/// The response of CreateGroup, GetGroup and CommitGroup.
pub fn group_document(group: &GroupOutput) -> String {
    XmlWriter::document("Group", |xml| {
        xml.leaf("GroupId", &group.id.0.simple().to_string());
        xml.leaf(
            "Status",
            if group.is_committed {
                "Committed"
            } else {
                "Open"
            },
        );
        for region in &group.durable_in {
            xml.leaf("DurableIn", region);
        }
        for write in &group.writes {
            let name = if write.object.is_some() {
                "Object"
            } else {
                "Deleted"
            };
            xml.element(name, |xml| {
                xml.leaf("Key", write.key.as_str());
                xml.leaf_if(
                    "VersionId",
                    write.version_id.as_ref().map(VersionId::as_str),
                );
                if let Some((etag, size)) = &write.object {
                    xml.leaf("ETag", &etag.quoted());
                    xml.number("Size", *size);
                }
            });
        }
    })
}
