//! The response documents of the Query API.

use holdfast_iam::{
    Entity, KeyInfo, KeyStatus, Page, PolicyHolder, PolicyInfo, VersionInfo, names,
};
use holdfast_identity::policy_json;
use holdfast_metadata::identity::{IamGroup, IamUser, KeyUse};
use holdfast_metadata::model::AccessKey;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::sigv4::encode_query_component;
use holdfast_s3::xml::XmlWriter;

use super::Service;
use super::fault::Fault;

type Fill = Box<dyn FnOnce(&mut XmlWriter) + Send>;

/// Writes the content of a call's `…Result` element. `None` for calls without one.
pub(super) type Output = Option<Fill>;

pub(super) fn output(fill: impl FnOnce(&mut XmlWriter) + Send + 'static) -> Output {
    Some(Box::new(fill))
}

/// Builds a result that consists of one element.
pub(super) fn one<T: Send + 'static>(
    name: &'static str,
    item: T,
    write: fn(&mut XmlWriter, &T),
) -> Output {
    output(move |xml| xml.element(name, |xml| write(xml, &item)))
}

/// Builds a result that consists of one page of a list.
pub(super) fn list<T: Send + 'static>(
    name: &'static str,
    page: Page<T>,
    write: fn(&mut XmlWriter, &T),
) -> Output {
    output(move |xml| {
        members(xml, name, &page.items, write);
        continuation(xml, &page);
    })
}

pub(super) fn empty_list(name: &'static str) -> Output {
    texts(
        name,
        Page {
            items: Vec::new(),
            marker: None,
        },
    )
}

pub(super) fn texts(name: &'static str, page: Page<String>) -> Output {
    output(move |xml| {
        text_members(xml, name, &page.items);
        continuation(xml, &page);
    })
}

pub(super) fn text_members(xml: &mut XmlWriter, name: &str, texts: &[String]) {
    xml.element(name, |xml| {
        texts.iter().for_each(|text| xml.leaf("member", text))
    });
}

pub(super) fn group_with_members((record, page): (IamGroup, Page<IamUser>)) -> Output {
    output(move |xml| {
        xml.element("Group", |xml| group(xml, &record));
        members(xml, "Users", &page.items, user);
        continuation(xml, &page);
    })
}

pub(super) fn holders(page: Page<PolicyHolder>) -> Output {
    output(move |xml| {
        for kind in ["Group", "User", "Role"] {
            let holders = page
                .items
                .iter()
                .map(PolicyHolder::parts)
                .filter(|it| it.0 == kind);
            members(
                xml,
                &format!("Policy{kind}s"),
                holders,
                |xml, (_, name, id)| {
                    xml.leaf(&format!("{kind}Name"), name);
                    xml.leaf(&format!("{kind}Id"), id);
                },
            );
        }
        continuation(xml, &page);
    })
}

/// Writes a user without its tags, as in AWS's list responses.
pub(super) fn user(xml: &mut XmlWriter, user: &IamUser) {
    xml.leaf("Path", &user.path);
    xml.leaf("UserName", &user.name);
    xml.leaf("UserId", &user.id);
    xml.leaf("Arn", &user.arn());
    date(xml, "CreateDate", user.created_ms);
}

pub(super) fn tagged_user(xml: &mut XmlWriter, record: &IamUser) {
    user(xml, record);
    if !record.tags.is_empty() {
        members(xml, "Tags", record.tags.clone(), |xml, pair| {
            tag(xml, &pair)
        });
    }
}

pub(super) fn group(xml: &mut XmlWriter, group: &IamGroup) {
    xml.leaf("Path", &group.path);
    xml.leaf("GroupName", &group.name);
    xml.leaf("GroupId", &group.id);
    xml.leaf("Arn", &group.arn());
    date(xml, "CreateDate", group.created_ms);
}

pub(super) fn tag(xml: &mut XmlWriter, (key, value): &(String, String)) {
    xml.leaf("Key", key);
    xml.leaf("Value", value);
}

/// Writes a policy without its description and tags, as in AWS's list responses.
pub(super) fn policy(xml: &mut XmlWriter, info: &PolicyInfo) {
    let policy = &info.policy;
    xml.leaf("PolicyName", &policy.name);
    xml.leaf("PolicyId", &policy.id);
    xml.leaf("Arn", &policy.arn);
    xml.leaf("Path", &policy.path);
    xml.leaf("DefaultVersionId", &format!("v{}", policy.default_version));
    xml.number("AttachmentCount", info.attachments);
    xml.number("PermissionsBoundaryUsageCount", 0);
    xml.boolean("IsAttachable", true);
    date(xml, "CreateDate", policy.created_ms);
    date(xml, "UpdateDate", policy.updated_ms);
}

pub(super) fn described_policy(xml: &mut XmlWriter, info: &PolicyInfo) {
    policy(xml, info);
    xml.leaf_if(
        "Description",
        Some(info.policy.description.as_str()).filter(|it| !it.is_empty()),
    );
    members(xml, "Tags", info.policy.tags.clone(), |xml, pair| {
        tag(xml, &pair)
    });
}

pub(super) fn attached_policy(xml: &mut XmlWriter, arn: &impl AsRef<str>) {
    xml.leaf("PolicyName", names::name_in(arn.as_ref()));
    xml.leaf("PolicyArn", arn.as_ref());
}

pub(super) fn version(xml: &mut XmlWriter, info: &VersionInfo) {
    xml.leaf("VersionId", &format!("v{}", info.version.number));
    xml.boolean("IsDefaultVersion", info.is_default);
    date(xml, "CreateDate", info.version.created_ms);
}

pub(super) fn version_with_document(xml: &mut XmlWriter, info: &VersionInfo) {
    version(xml, info);
    document(xml, "Document", &info.version.document);
}

/// Writes a policy document, URL-encoded as in RFC 3986. Strips a byte order mark, which clients
/// can't parse as JSON.
pub(super) fn document(xml: &mut XmlWriter, name: &str, text: &str) {
    xml.leaf(name, &encode_query_component(policy_json(text).as_bytes()));
}

pub(super) fn new_key(xml: &mut XmlWriter, (user_name, key): &(Option<String>, AccessKey)) {
    xml.leaf_if("UserName", user_name.as_deref());
    xml.leaf("AccessKeyId", &key.access_key);
    xml.leaf("Status", "Active");
    xml.leaf("SecretAccessKey", &key.secret_key);
    key_dates(xml, key.created_ms, key.expires_ms);
}

pub(super) fn key(xml: &mut XmlWriter, key: &KeyInfo) {
    xml.leaf_if("UserName", key.user_name.as_deref());
    xml.leaf("AccessKeyId", &key.access_key);
    xml.leaf(
        "Status",
        if key.status == KeyStatus::Active {
            "Active"
        } else {
            "Inactive"
        },
    );
    key_dates(xml, key.created_ms, key.expires_ms);
}

fn key_dates(xml: &mut XmlWriter, created_ms: u64, expires_ms: Option<u64>) {
    date(xml, "CreateDate", created_ms);
    if let Some(expires_ms) = expires_ms {
        date(xml, "Expiration", expires_ms);
    }
}

pub(super) fn last_use((key, used): (KeyInfo, Option<KeyUse>)) -> Output {
    output(move |xml| {
        xml.leaf_if("UserName", key.user_name.as_deref());
        xml.element("AccessKeyLastUsed", |xml| {
            if let Some(used) = &used {
                date(xml, "LastUsedDate", used.used_ms);
            }
            xml.leaf(
                "ServiceName",
                used.as_ref().map_or("N/A", |it| it.service.as_str()),
            );
            xml.leaf(
                "Region",
                used.as_ref().map_or("N/A", |it| it.region.as_str()),
            );
        });
    })
}

pub(super) fn date(xml: &mut XmlWriter, name: &str, ms: u64) {
    xml.leaf(name, &Timestamp::from_ms(ms).iso8601());
}

pub(super) fn response(service: Service, action: &str, output: Output, request_id: &str) -> String {
    root(service, &format!("{action}Response"), |xml| {
        if let Some(fill) = output {
            xml.element(&format!("{action}Result"), fill);
        }
        xml.element("ResponseMetadata", |xml| xml.leaf("RequestId", request_id));
    })
}

pub(super) fn error(service: Service, fault: &Fault, request_id: &str) -> String {
    root(service, "ErrorResponse", |xml| {
        xml.element("Error", |xml| {
            xml.leaf(
                "Type",
                if fault.status.is_server_error() {
                    "Receiver"
                } else {
                    "Sender"
                },
            );
            xml.leaf("Code", fault.code);
            xml.leaf("Message", &fault.message);
        });
        xml.leaf("RequestId", request_id);
    })
}

/// Writes the root element. [`XmlWriter`] supports only the S3 namespace, so the `xmlns` attribute
/// is inserted afterwards.
fn root(service: Service, name: &str, fill: impl FnOnce(&mut XmlWriter)) -> String {
    let mut xml = XmlWriter::new();
    xml.element(name, fill);
    let namespace = format!(
        "https://{}.amazonaws.com/doc/{}/",
        service.name(),
        service.version()
    );
    xml.finish().replacen(
        &format!("<{name}>"),
        &format!("<{name} xmlns=\"{namespace}\">"),
        1,
    )
}

pub(super) fn members<T>(
    xml: &mut XmlWriter,
    name: &str,
    items: impl IntoIterator<Item = T>,
    write: impl Fn(&mut XmlWriter, T),
) {
    xml.element(name, |xml| {
        for item in items {
            xml.element("member", |xml| write(xml, item));
        }
    });
}

fn continuation<T>(xml: &mut XmlWriter, page: &Page<T>) {
    xml.boolean("IsTruncated", page.marker.is_some());
    xml.leaf_if("Marker", page.marker.as_deref());
}
