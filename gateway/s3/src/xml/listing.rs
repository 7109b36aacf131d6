//! Writes the documents of key listings.
//!
//! If a page contains a name that XML 1.0 can't represent (a control character), all its names are
//! URL-encoded and EncodingType says so, even if the client did not request it. An unparsable
//! document would hide the whole page.

use super::writer::XmlWriter;
use crate::encode::{encode_name, fits_xml, token};
use crate::op::{
    ChecksumAlgorithm, ChecksumType, Encoding, ListFilter, ListMultipartUploadsInput,
    ListMultipartUploadsOutput, ListObjectVersionsInput, ListObjectVersionsOutput,
    ListObjectsInput, ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output, ObjectEntry,
    Owner, StorageClass, UploadEntry, VersionEntry, VersionKind,
};

/// Approximate size in a listing of an object with a short key.
const OBJECT_BYTES: usize = 384;

/// The encoding of the names on one page.
#[derive(Clone, Copy)]
pub(super) struct NameEncoding(pub(super) Encoding);

impl NameEncoding {
    fn for_page<'n>(filter: &ListFilter, mut names: impl Iterator<Item = &'n str>) -> Self {
        let mut filter_names = [
            filter.prefix.as_str(),
            filter.delimiter.as_deref().unwrap_or(""),
        ]
        .into_iter();
        let fit = names.all(fits_xml) && filter_names.all(fits_xml);
        Self(if fit { filter.encoding } else { Encoding::Url })
    }

    pub(super) fn leaf(self, xml: &mut XmlWriter, element: &str, name: &str) {
        match self.0 {
            Encoding::Plain => xml.leaf(element, name),
            Encoding::Url => xml.leaf(element, &encode_name(name)),
        }
    }

    fn leaf_if(self, xml: &mut XmlWriter, element: &str, name: Option<&str>) {
        if let Some(name) = name {
            self.leaf(xml, element, name);
        }
    }

    pub(super) fn encoding_type(self, xml: &mut XmlWriter) {
        if self.0 == Encoding::Url {
            xml.leaf("EncodingType", "url");
        }
    }

    fn common_prefixes(self, xml: &mut XmlWriter, prefixes: &[String]) {
        for prefix in prefixes {
            xml.element("CommonPrefixes", |xml| self.leaf(xml, "Prefix", prefix));
        }
    }

    /// Writes an object, and includes its owner if `bucket_owner` is given.
    fn object(self, xml: &mut XmlWriter, object: &ObjectEntry, bucket_owner: Option<&Owner>) {
        xml.element("Contents", |xml| {
            self.leaf(xml, "Key", object.key.as_str());
            xml.time("LastModified", object.last_modified);
            xml.quoted_leaf("ETag", object.etag.as_str());
            checksum(xml, object.checksum);
            xml.number("Size", object.size);
            if let Some(bucket_owner) = bucket_owner {
                owner_element(xml, "Owner", object.owner.as_ref().unwrap_or(bucket_owner));
            }
            class(xml, &object.storage_class, object.is_restored);
            if let Some(metadata) = &object.metadata {
                metadata.write(xml);
            }
        });
    }
}

fn class(xml: &mut XmlWriter, class: &StorageClass, is_restored: bool) {
    xml.leaf("StorageClass", class.as_str());
    if is_restored {
        xml.element("RestoreStatus", |xml| {
            xml.boolean("IsRestoreInProgress", false);
            xml.leaf("RestoreExpiryDate", &StorageClass::RESTORED_UNTIL.iso8601());
        });
    }
}

fn checksum(xml: &mut XmlWriter, checksum: Option<(ChecksumAlgorithm, ChecksumType)>) {
    if let Some((algorithm, kind)) = checksum {
        xml.unescaped_leaf("ChecksumAlgorithm", algorithm.as_str());
        xml.unescaped_leaf("ChecksumType", kind.as_str());
    }
}

pub(super) fn owner_element(xml: &mut XmlWriter, element: &str, owner: &Owner) {
    xml.element(element, |xml| {
        xml.leaf("ID", &owner.id);
        xml.leaf("DisplayName", &owner.display_name);
    });
}

fn all_names<'n>(
    objects: &'n [ObjectEntry],
    prefixes: &'n [String],
    markers: impl IntoIterator<Item = &'n str>,
) -> impl Iterator<Item = &'n str> {
    objects
        .iter()
        .map(|object| object.key.as_str())
        .chain(prefixes.iter().map(String::as_str))
        .chain(markers)
}

/// The response of ListObjects.
pub fn list_objects(input: &ListObjectsInput, output: &ListObjectsOutput) -> String {
    let filter = &input.filter;
    let names = NameEncoding::for_page(
        filter,
        all_names(
            &output.objects,
            &output.common_prefixes,
            [input.marker.as_str()],
        ),
    );
    // As at AWS, NextMarker is sent only with a delimiter. Without one, the client continues from
    // the last key.
    let next = output
        .next_marker
        .as_deref()
        .filter(|_| filter.delimiter.is_some());
    XmlWriter::document("ListBucketResult", |xml| {
        xml.leaf("Name", &input.bucket.addressed());
        names.leaf(xml, "Prefix", &filter.prefix);
        names.leaf(xml, "Marker", &input.marker);
        names.leaf_if(xml, "NextMarker", next);
        xml.number("MaxKeys", filter.max_keys.into());
        names.leaf_if(xml, "Delimiter", filter.delimiter.as_deref());
        names.encoding_type(xml);
        xml.boolean("IsTruncated", output.next_marker.is_some());
        xml.reserve(output.objects.len() * OBJECT_BYTES);
        for object in &output.objects {
            names.object(xml, object, Some(&output.bucket_owner));
        }
        names.common_prefixes(xml, &output.common_prefixes);
    })
}

/// The response of ListObjectsV2.
pub fn list_objects_v2(input: &ListObjectsV2Input, output: &ListObjectsV2Output) -> String {
    let filter = &input.filter;
    let names = NameEncoding::for_page(
        filter,
        all_names(
            &output.objects,
            &output.common_prefixes,
            [input.start_after.as_str()],
        ),
    );
    let next = output.next.as_ref().map(|position| token(&position.0));
    let start_after = Some(input.start_after.as_str()).filter(|after| !after.is_empty());
    XmlWriter::document("ListBucketResult", |xml| {
        xml.leaf("Name", &input.bucket.addressed());
        names.leaf(xml, "Prefix", &filter.prefix);
        xml.leaf_if("ContinuationToken", input.continuation_token.as_deref());
        xml.leaf_if("NextContinuationToken", next.as_deref());
        names.leaf_if(xml, "StartAfter", start_after);
        xml.number(
            "KeyCount",
            (output.objects.len() + output.common_prefixes.len()) as u64,
        );
        xml.number("MaxKeys", filter.max_keys.into());
        names.leaf_if(xml, "Delimiter", filter.delimiter.as_deref());
        names.encoding_type(xml);
        xml.boolean("IsTruncated", next.is_some());
        let owner = input.fetch_owner.then_some(&output.bucket_owner);
        xml.reserve(output.objects.len() * OBJECT_BYTES);
        for object in &output.objects {
            names.object(xml, object, owner);
        }
        names.common_prefixes(xml, &output.common_prefixes);
    })
}

/// The response of ListObjectVersions.
pub fn list_object_versions(
    input: &ListObjectVersionsInput,
    output: &ListObjectVersionsOutput,
) -> String {
    let filter = &input.filter;
    let keys = output.versions.iter().map(|version| version.key.as_str());
    let prefixes = output.common_prefixes.iter().map(String::as_str);
    let names = NameEncoding::for_page(
        filter,
        keys.chain(prefixes).chain([input.key_marker.as_str()]),
    );
    XmlWriter::document("ListVersionsResult", |xml| {
        xml.leaf("Name", &input.bucket.addressed());
        names.leaf(xml, "Prefix", &filter.prefix);
        names.leaf(xml, "KeyMarker", &input.key_marker);
        let marker = input
            .version_id_marker
            .as_ref()
            .map_or("", |version| version.as_str());
        xml.leaf("VersionIdMarker", marker);
        if let Some((key, version)) = &output.next {
            names.leaf(xml, "NextKeyMarker", key);
            xml.leaf_if(
                "NextVersionIdMarker",
                version.as_ref().map(|version| version.as_str()),
            );
        }
        xml.number("MaxKeys", filter.max_keys.into());
        names.leaf_if(xml, "Delimiter", filter.delimiter.as_deref());
        names.encoding_type(xml);
        xml.boolean("IsTruncated", output.next.is_some());
        for entry in &output.versions {
            version(xml, names, entry, &output.bucket_owner);
        }
        names.common_prefixes(xml, &output.common_prefixes);
    })
}

fn version(xml: &mut XmlWriter, names: NameEncoding, entry: &VersionEntry, bucket_owner: &Owner) {
    let element = match entry.kind {
        VersionKind::Object { .. } => "Version",
        VersionKind::DeleteMarker => "DeleteMarker",
    };
    xml.element(element, |xml| {
        names.leaf(xml, "Key", entry.key.as_str());
        xml.leaf("VersionId", entry.version_id.as_str());
        xml.boolean("IsLatest", entry.is_latest);
        xml.time("LastModified", entry.last_modified);
        if let VersionKind::Object {
            etag,
            size,
            checksum: stored,
            ..
        } = &entry.kind
        {
            xml.quoted_leaf("ETag", etag.as_str());
            checksum(xml, *stored);
            xml.number("Size", *size);
        }
        owner_element(xml, "Owner", entry.owner.as_ref().unwrap_or(bucket_owner));
        if let VersionKind::Object {
            storage_class,
            is_restored,
            ..
        } = &entry.kind
        {
            class(xml, storage_class, *is_restored);
        }
        if let Some(metadata) = &entry.metadata {
            metadata.write(xml);
        }
    });
}

/// The response of ListMultipartUploads.
pub fn list_multipart_uploads(
    input: &ListMultipartUploadsInput,
    output: &ListMultipartUploadsOutput,
) -> String {
    let filter = &input.filter;
    let keys = output.uploads.iter().map(|upload| upload.key.as_str());
    let prefixes = output.common_prefixes.iter().map(String::as_str);
    let names = NameEncoding::for_page(
        filter,
        keys.chain(prefixes).chain([input.key_marker.as_str()]),
    );
    XmlWriter::document("ListMultipartUploadsResult", |xml| {
        xml.leaf("Bucket", input.bucket.as_str());
        names.leaf(xml, "KeyMarker", &input.key_marker);
        let marker = input
            .upload_id_marker
            .as_ref()
            .map_or("", |upload| upload.as_str());
        xml.leaf("UploadIdMarker", marker);
        if let Some((key, upload)) = &output.next {
            names.leaf(xml, "NextKeyMarker", key);
            xml.leaf_if(
                "NextUploadIdMarker",
                upload.as_ref().map(|upload| upload.as_str()),
            );
        } else {
            let last = output.uploads.last();
            names.leaf(xml, "NextKeyMarker", last.map_or("", |it| it.key.as_str()));
            xml.leaf(
                "NextUploadIdMarker",
                last.map_or("", |it| it.upload_id.as_str()),
            );
        }
        names.leaf_if(xml, "Delimiter", filter.delimiter.as_deref());
        names.leaf(xml, "Prefix", &filter.prefix);
        names.encoding_type(xml);
        xml.number("MaxUploads", filter.max_keys.into());
        xml.boolean("IsTruncated", output.next.is_some());
        for entry in &output.uploads {
            upload(xml, names, entry);
        }
        names.common_prefixes(xml, &output.common_prefixes);
    })
}

fn upload(xml: &mut XmlWriter, names: NameEncoding, entry: &UploadEntry) {
    xml.element("Upload", |xml| {
        names.leaf(xml, "Key", entry.key.as_str());
        xml.leaf("UploadId", entry.upload_id.as_str());
        owner_element(xml, "Initiator", &entry.initiator);
        owner_element(xml, "Owner", &entry.owner);
        xml.leaf("StorageClass", entry.storage_class.as_str());
        xml.leaf("Initiated", &entry.initiated.iso8601());
        checksum(xml, entry.checksum);
    });
}

#[cfg(test)]
mod tests;
