//! The response of GetObjectAttributes.

use super::writer::XmlWriter;
use crate::op::{
    GetObjectAttributesInput, GetObjectAttributesOutput, ObjectAttribute, ObjectPartsPage,
};

/// Writes only the requested attributes. As at AWS, the ETag has no quotes here.
pub fn get_object_attributes(
    input: &GetObjectAttributesInput,
    output: &GetObjectAttributesOutput,
) -> String {
    XmlWriter::document("GetObjectAttributesResponse", |xml| {
        if input.wants(ObjectAttribute::ETag) {
            xml.leaf("ETag", output.etag.as_str());
        }
        if input.wants(ObjectAttribute::Checksum)
            && let Some(object) = &output.checksum
        {
            xml.element("Checksum", |xml| {
                // Omit the `-<parts>` suffix, because the number of parts has its own element.
                xml.leaf(object.checksum.algorithm.element(), &object.checksum.text());
                xml.leaf("ChecksumType", object.kind.as_str());
            });
        }
        if let Some(page) = &output.parts {
            parts(xml, input, page);
        }
        if input.wants(ObjectAttribute::StorageClass) {
            xml.leaf("StorageClass", output.storage_class.as_str());
        }
        if input.wants(ObjectAttribute::ObjectSize) {
            xml.number("ObjectSize", output.object_len);
        }
    })
}

fn parts(xml: &mut XmlWriter, input: &GetObjectAttributesInput, page: &ObjectPartsPage) {
    xml.element("ObjectParts", |xml| {
        // The SDKs call this element TotalPartsCount.
        xml.number("PartsCount", page.total.into());
        xml.number("PartNumberMarker", input.part_number_marker.into());
        if let Some(next) = page.next_part_number_marker {
            xml.number("NextPartNumberMarker", next.into());
        }
        xml.number("MaxParts", input.max_parts.into());
        xml.boolean("IsTruncated", page.next_part_number_marker.is_some());
        for part in &page.parts {
            xml.element("Part", |xml| {
                xml.number("PartNumber", part.part_number.get().into());
                xml.number("Size", part.size);
                if let Some(checksum) = &part.checksum {
                    xml.leaf(checksum.algorithm.element(), &checksum.text());
                }
            });
        }
    });
}
