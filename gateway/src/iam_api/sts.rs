//! STS calls and their results.

use holdfast_iam::ldap::PasswordSignIn;
use holdfast_iam::{AssumeRole, Connection, Iam, Session, TemporaryCredentials};
use holdfast_iam::{IamError, Result};
use holdfast_metadata::identity::SessionRights;
use holdfast_s3::xml::XmlWriter;

use super::absent;
use super::fault::Fault;
use super::form::Form;
use super::xml::{self, Output};

const WEB_IDENTITY: &str = "AssumeRoleWithWebIdentity";
/// MinIO's call for the people of a directory.
const LDAP_IDENTITY: &str = "AssumeRoleWithLDAPIdentity";

/// Whether the call has credentials among its parameters, and needs no signature.
pub(super) fn is_unsigned(action: &str) -> bool {
    matches!(action, WEB_IDENTITY | LDAP_IDENTITY)
}

/// Unsupported parameters. Policies could rely on them, so they are rejected instead of ignored.
const UNSUPPORTED: [&str; 5] = [
    "SourceIdentity",
    "SerialNumber",
    "TokenCode",
    "ProvidedContexts",
    "ProviderId",
];

/// Executes a signed call.
pub(super) async fn call(session: &Session, action: &str, form: &Form) -> Result<Output, Fault> {
    refuse_unsupported(action, form)?;
    let issued = match action {
        "GetCallerIdentity" => return Ok(caller_identity(session)),
        "AssumeRole" => {
            session
                .assume_role(&assume_role(form)?, form.get("ExternalId"))
                .await?
        }
        "GetSessionToken" => {
            session
                .get_session_token(form.number("DurationSeconds")?)
                .await?
        }
        _ => {
            return Err(absent::unsupported(
                action,
                "docs/roles.md lists the supported calls.",
            ));
        }
    };
    Ok(xml::output(move |xml| credentials(xml, &issued)))
}

/// Whether the call is an AssumeRole without a role, which MinIO accepts. SDKs that require a role
/// send a placeholder such as `arn:xxx:xxx:xxx:xxxx`.
pub(super) fn names_no_role(action: &str, form: &Form) -> bool {
    action == "AssumeRole"
        && form
            .get("RoleArn")
            .is_none_or(|it| !it.starts_with("arn:aws:iam:") && !it.contains("role/"))
}

pub(super) async fn assume_own_rights(session: &Session, form: &Form) -> Result<Output> {
    refuse_unsupported("AssumeRole", form)?;
    if !form.policy_arns()?.is_empty() || !form.tags()?.is_empty() {
        return Err(IamError::Validation(
            "PolicyArns and Tags need a role. Name one in RoleArn.".to_owned(),
        ));
    }
    let issued = session
        .assume_own_rights(form.number("DurationSeconds")?, form.get("Policy"))
        .await?;
    Ok(xml::output(move |xml| credentials(xml, &issued)))
}

/// Executes a call for which [`is_unsigned`] is true.
pub(super) async fn unsigned_call(
    iam: &Iam,
    action: &str,
    form: &Form,
    connection: &Connection,
) -> Result<Output> {
    refuse_unsupported(action, form)?;
    match action {
        LDAP_IDENTITY => ldap_identity(iam, form, connection).await,
        _ => web_identity(iam, form, connection).await,
    }
}

async fn ldap_identity(iam: &Iam, form: &Form, connection: &Connection) -> Result<Output> {
    if form.has("PolicyArns") {
        return Err(IamError::Validation(format!(
            "{LDAP_IDENTITY} takes no PolicyArns. Give the document in Policy."
        )));
    }
    let request = PasswordSignIn {
        name: form.required("LDAPUsername")?,
        password: form.required("LDAPPassword")?,
        duration_seconds: form.number("DurationSeconds")?,
        policy: form.get("Policy").filter(|it| !it.is_empty()),
        random: None,
    };
    let issued = iam.sign_in_with_password(request, connection).await?;
    Ok(xml::output(move |xml| credentials(xml, &issued)))
}

async fn web_identity(iam: &Iam, form: &Form, connection: &Connection) -> Result<Output> {
    let (request, token) = (assume_role(form)?, form.required("WebIdentityToken")?);
    let (issued, provider, claims) = iam
        .assume_role_with_web_identity(
            &request,
            (token, form.get("WebIdentityAccessToken")),
            connection,
        )
        .await?;
    Ok(xml::output(move |xml| {
        credentials(xml, &issued);
        xml.leaf("SubjectFromWebIdentityToken", &claims.subject);
        xml.leaf("Provider", &provider.settings.issuer);
        xml.leaf("Audience", &claims.audience);
    }))
}

/// Implements GetCallerIdentity. As on AWS, it requires no permission.
fn caller_identity(session: &Session) -> Output {
    let (account, arn) = (session.account().to_string(), session.caller().arn());
    let id = session.caller().user_id();
    xml::output(move |xml| {
        xml.leaf("Arn", &arn);
        xml.leaf("UserId", &id);
        xml.leaf("Account", &account);
    })
}

fn refuse_unsupported(action: &str, form: &Form) -> Result<()> {
    if action != "AssumeRole" && (form.has("Tags") || form.has("TransitiveTagKeys")) {
        return Err(IamError::Validation(
            "Only AssumeRole takes session tags as parameters. A web identity has them in its token.".to_owned(),
        ));
    }
    match UNSUPPORTED.iter().find(|name| form.has(name)) {
        Some(name) => Err(IamError::Validation(format!(
            "The parameter {name} is not supported: there are no source identities or MFA devices. Leave it out."
        ))),
        None => Ok(()),
    }
}

fn assume_role(form: &Form) -> Result<AssumeRole<'_>> {
    Ok(AssumeRole {
        role_arn: form.required("RoleArn")?,
        session_name: form.required("RoleSessionName")?,
        duration_seconds: form.number("DurationSeconds")?,
        policy: form.get("Policy"),
        policy_arns: form.policy_arns()?,
        tags: form.tags()?,
        transitive_tag_keys: form.list("TransitiveTagKeys")?,
    })
}

fn credentials(xml: &mut XmlWriter, issued: &TemporaryCredentials) {
    let session = &issued.session;
    xml.element("Credentials", |xml| {
        xml.leaf("AccessKeyId", &session.access_key);
        xml.leaf("SecretAccessKey", &issued.secret_key);
        xml.leaf("SessionToken", &issued.token);
        xml::date(xml, "Expiration", session.expires_ms);
    });
    if let SessionRights::Role {
        role_id,
        session_name,
        ..
    } = &session.rights
    {
        xml.element("AssumedRoleUser", |xml| {
            xml.leaf("Arn", &session.arn);
            xml.leaf("AssumedRoleId", &format!("{role_id}:{session_name}"));
        });
    }
}
