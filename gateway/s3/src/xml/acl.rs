//! The AccessControlPolicy document of Get/PutBucketAcl and Get/PutObjectAcl.

use holdfast_identity::Permission;

use super::listing::owner_element;
use super::reader::Element;
use super::writer::XmlWriter;
use crate::error::{ErrorCode, S3Error};
use crate::op::{
    AccessControlPolicy, AclRequest, AclUpdate, ListedGrant, ListedGrantee, MAX_GRANTS,
    RequestedGrant, RequestedGrantee,
};

/// Reads an AccessControlPolicy. Display names are ignored.
///
/// # Errors
/// `MalformedACLError`, which names the element.
pub fn access_control_policy(body: &[u8]) -> Result<AclUpdate, S3Error> {
    read(body).map_err(|error| {
        let malformed = S3Error::message(ErrorCode::MalformedACLError, error.text().to_owned());
        error.extras().fold(malformed, |malformed, (name, text)| {
            malformed.with(name, text)
        })
    })
}

fn read(body: &[u8]) -> Result<AclUpdate, S3Error> {
    let mut root = Element::parse(body, "AccessControlPolicy")?;
    let owner_id = root.take("Owner")?.map(owner_id).transpose()?.flatten();
    // SDKs omit the list when it is empty.
    let grants = root.take("AccessControlList")?.map(grants).transpose()?;
    root.finish()?;
    Ok(AclUpdate {
        acl: AclRequest::Grants(grants.unwrap_or_default()),
        owner_id,
    })
}

fn owner_id(mut owner: Element) -> Result<Option<String>, S3Error> {
    let id = name(&mut owner, "ID")?;
    owner.take_text("DisplayName")?;
    owner.finish()?;
    Ok(id)
}

fn grants(mut list: Element) -> Result<Vec<RequestedGrant>, S3Error> {
    let grants = list.take_all("Grant");
    list.finish()?;
    if grants.len() > MAX_GRANTS {
        return Err(list.invalid(&format!("must have at most {MAX_GRANTS} grants")));
    }
    grants.into_iter().map(grant).collect()
}

fn grant(mut grant: Element) -> Result<RequestedGrant, S3Error> {
    let grantee = grantee(grant.require("Grantee")?)?;
    let expected = "READ, WRITE, READ_ACP, WRITE_ACP or FULL_CONTROL";
    let permission = grant.require_parsed("Permission", expected, Permission::parse)?;
    grant.finish()?;
    Ok(RequestedGrant {
        grantee,
        permission,
    })
}

/// Parses a grantee. Its child element determines its kind, because the reader does not expose
/// `xsi:type`.
fn grantee(mut grantee: Element) -> Result<RequestedGrantee, S3Error> {
    let id = name(&mut grantee, "ID")?;
    let uri = name(&mut grantee, "URI")?;
    let address = name(&mut grantee, "EmailAddress")?;
    grantee.take_text("DisplayName")?;
    // MinIO's SDKs repeat `xsi:type` as an element.
    grantee.take_text("Type")?;
    grantee.finish()?;
    match (id, uri, address) {
        (Some(id), None, None) => Ok(RequestedGrantee::Id(id)),
        (None, Some(uri), None) => Ok(RequestedGrantee::Uri(uri)),
        (None, None, Some(address)) => Ok(RequestedGrantee::EmailAddress(address)),
        _ => Err(grantee.invalid("must have exactly one of ID, URI and EmailAddress")),
    }
}

/// Returns the trimmed text of a child, treating an empty one as absent.
fn name(parent: &mut Element, child: &str) -> Result<Option<String>, S3Error> {
    let text = parent.take_text(child)?.map(|it| it.trim().to_owned());
    Ok(text.filter(|text| !text.is_empty()))
}

/// The response of GetBucketAcl and GetObjectAcl.
pub fn access_control_policy_document(acl: &AccessControlPolicy) -> String {
    XmlWriter::document("AccessControlPolicy", |xml| {
        owner_element(xml, "Owner", &acl.owner);
        xml.element("AccessControlList", |xml| {
            for grant in &acl.grants {
                xml.element("Grant", |xml| write_grant(xml, grant));
            }
        });
    })
}

fn write_grant(xml: &mut XmlWriter, grant: &ListedGrant) {
    match &grant.grantee {
        ListedGrantee::Group(uri) => {
            xml.typed_element("Grantee", "Group", |xml| xml.leaf("URI", uri));
        }
        ListedGrantee::Account(account) => xml.typed_element("Grantee", "CanonicalUser", |xml| {
            xml.leaf("ID", &account.id);
            xml.leaf("DisplayName", &account.display_name);
        }),
    }
    xml.leaf("Permission", grant.permission.as_str());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::op::{OWNER_ID, Owner};

    fn with_grants(grants: &str) -> Result<AclUpdate, S3Error> {
        let list = format!("<AccessControlList>{grants}</AccessControlList>");
        let document = format!("<AccessControlPolicy>{list}</AccessControlPolicy>");
        access_control_policy(document.as_bytes())
    }

    #[test]
    fn response_document_parses_as_a_request() {
        let listed = [
            ListedGrantee::Group("http://group"),
            ListedGrantee::Account(Owner::default()),
        ];
        let permission = Permission::ReadAcp;
        let document = access_control_policy_document(&AccessControlPolicy {
            grants: Vec::from(listed.map(|grantee| ListedGrant {
                grantee,
                permission,
            })),
            ..AccessControlPolicy::default()
        });
        assert!(document.contains("xsi:type=\"Group\"><URI>http://group</URI>"));
        assert!(document.contains("xsi:type=\"CanonicalUser\"><ID>d1580d2d"));
        let requested = [
            RequestedGrantee::Uri("http://group".into()),
            RequestedGrantee::Id(OWNER_ID.into()),
        ];
        let grants = requested.map(|grantee| RequestedGrant {
            grantee,
            permission,
        });
        let expected = AclUpdate {
            acl: AclRequest::Grants(grants.into()),
            owner_id: Some(OWNER_ID.into()),
        };
        assert_eq!(
            access_control_policy(document.as_bytes()).unwrap(),
            expected
        );
    }

    #[test]
    fn the_list_may_be_empty_and_is_bounded() {
        assert_eq!(with_grants("").unwrap().acl, AclRequest::Grants(vec![]));
        let grant = "<Grant><Grantee><ID>a</ID></Grantee><Permission>READ</Permission></Grant>";
        assert!(with_grants(&grant.repeat(MAX_GRANTS)).is_ok());
        assert!(with_grants(&grant.repeat(MAX_GRANTS + 1)).is_err());
    }

    #[test]
    fn error_names_the_malformed_grant_element() {
        for (grantee, permission, element) in [
            ("<ID>a</ID>", "ALL", "Permission"),
            ("", "READ", "Grantee"),
            ("<ID>a</ID><URI>b</URI>", "READ", "Grantee"),
        ] {
            let error = with_grants(&format!(
                "<Grant><Grantee>{grantee}</Grantee><Permission>{permission}</Permission></Grant>"
            ))
            .unwrap_err();
            assert_eq!(error.code(), ErrorCode::MalformedACLError);
            let path = format!("AccessControlPolicy/AccessControlList/Grant/{element}");
            assert_eq!(error.extra("Element"), Some(path.as_str()));
        }
    }
}
