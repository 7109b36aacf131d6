//! Responds to IAM calls for features that Holdfast does not have.
//!
//! Terraform lists a user's other credentials (such as SSH keys and MFA devices) before it destroys
//! the user. Those calls therefore return an empty list instead of an error.

use holdfast_iam::IamError;
use holdfast_iam::{Session, names};

use super::fault::Fault;
use super::form::Form;
use super::xml::{self, Output};

/// Responds to an action that the IAM service does not implement.
pub(super) async fn call(session: &Session, action: &str, form: &Form) -> Result<Output, Fault> {
    let right = format!("iam:{action}");
    let list = match action {
        "ListSSHPublicKeys" => "SSHPublicKeys",
        "ListMFADevices" => "MFADevices",
        "ListSigningCertificates" => "Certificates",
        "ListServiceSpecificCredentials" => "ServiceSpecificCredentials",
        "ListVirtualMFADevices" => {
            session.authorize(&right, &names::arn(session.account(), "mfa", "/", ""))?;
            return Ok(xml::empty_list("VirtualMFADevices"));
        }
        "ListAccountAliases" => {
            session.authorize(&right, "*")?;
            return Ok(xml::empty_list("AccountAliases"));
        }
        "GetLoginProfile" | "UpdateLoginProfile" | "DeleteLoginProfile" => {
            let user = session.key_owner(&right, form.get("UserName")).await?;
            let name = user.as_ref().map_or("root", |user| user.name.as_str());
            return Err(IamError::NoSuchEntity(format!(
                "Login Profile for User {name} cannot be found."
            ))
            .into());
        }
        _ => return Err(refusal(action)),
    };
    session.key_owner(&right, form.get("UserName")).await?;
    Ok(xml::empty_list(list))
}

fn refusal(action: &str) -> Fault {
    let reason = if action.contains("PermissionsBoundary") {
        NO_BOUNDARIES
    } else {
        "docs/access.md lists the supported calls."
    };
    unsupported(action, reason)
}

/// Returns the error for an unsupported action. Its status is 400, because SDKs retry a 501.
pub(super) fn unsupported(action: &str, reason: &str) -> Fault {
    Fault::client(
        "InvalidAction",
        format!("{action} is not available. {reason}"),
    )
}

pub(super) const NO_BOUNDARIES: &str = "Permissions boundaries are not supported. Attach a policy with Deny statements, or give the key a policy.";
