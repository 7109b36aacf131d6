//! Maps each IAM action and its parameters to a call of the IAM service, and the result to XML.

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_iam::{
    Activation, Holder, KeyStatus, NewKey, NewPolicy, PageRequest, PolicyScope, Session,
};
use holdfast_iam::{IamError, Result};
use holdfast_identity::arn;

use super::absent::{self, NO_BOUNDARIES};
use super::fault::Fault;
use super::form::Form;
use super::xml::{self, Output};

/// Runs one IAM action.
pub(super) async fn iam(session: &Session, action: &str, form: &Form) -> Result<Output, Fault> {
    let session = &session
        .clone()
        .with_request_tags(request_tags(action, form)?);
    match Request::new(session, form, action).route() {
        Some(call) => Ok(call.await?),
        None => absent::call(session, action, form).await,
    }
}

/// Returns the request's tags for policy conditions. Parameters that the action ignores are
/// excluded, so that they can't satisfy a condition.
fn request_tags(action: &str, form: &Form) -> Result<Vec<(String, Option<String>)>> {
    let creates_tagged = matches!(
        action,
        "CreateUser" | "CreateRole" | "CreatePolicy" | "CreateOpenIDConnectProvider"
    );
    Ok(if creates_tagged || action.starts_with("Tag") {
        form.tags()?
            .into_iter()
            .map(|(name, value)| (name, Some(value)))
            .collect()
    } else if action.starts_with("Untag") {
        form.list("TagKeys")?
            .into_iter()
            .map(|name| (name, None))
            .collect()
    } else {
        Vec::new()
    })
}

#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) session: &'a Session,
    pub(super) form: &'a Form,
    pub(super) action: &'a str,
}

/// Generates a match from action to expression. Each arm is boxed, so that a request holds the
/// state of only its own call. The expression yields `()` or an [`Output`].
macro_rules! calls {
    ($action:expr, { $($name:pat => $call:expr,)* }) => {
        match $action {
            $($name => Some(async move { Ok(IntoOutput::into_output($call)) }.boxed()),)*
            _ => None,
        }
    };
}
pub(super) use calls;

pub(super) trait IntoOutput {
    fn into_output(self) -> Output;
}

impl IntoOutput for () {
    fn into_output(self) -> Output {
        None
    }
}

impl IntoOutput for Output {
    fn into_output(self) -> Output {
        self
    }
}

pub(super) type Call<'a> = Option<BoxFuture<'a, Result<Output>>>;

impl<'a> Request<'a> {
    const fn new(session: &'a Session, form: &'a Form, action: &'a str) -> Self {
        Self {
            session,
            form,
            action,
        }
    }

    fn route(self) -> Call<'a> {
        self.on_users()
            .or_else(|| self.on_groups())
            .or_else(|| self.on_inline_and_attached_policies())
            .or_else(|| self.on_policies())
            .or_else(|| self.on_keys())
            .or_else(|| self.dispatch_role_call())
            .or_else(|| self.dispatch_provider_call())
    }

    fn on_users(self) -> Call<'a> {
        let Self { session, form, .. } = self;
        let name = move || form.required("UserName");
        calls!(self.action, {
            "CreateUser" => self.create_user().await?,
            "GetUser" => self.get_user().await?,
            "ListUsers" => xml::list("Users", session.list_users(&self.page()?).await?, xml::user),
            "UpdateUser" => session.update_user(name()?, form.get("NewUserName"), form.get("NewPath")).await?,
            "DeleteUser" => session.delete_user(name()?).await?,
            "TagUser" => session.tag_user(name()?, &form.tags()?).await?,
            "UntagUser" => session.untag_user(name()?, &form.list("TagKeys")?).await?,
            "ListUserTags" => xml::list("Tags", session.list_user_tags(name()?, &self.page()?).await?, xml::tag),
        })
    }

    fn on_groups(self) -> Call<'a> {
        let Self { session, form, .. } = self;
        let name = move || form.required("GroupName");
        let user = move || form.required("UserName");
        calls!(self.action, {
            "CreateGroup" => xml::one("Group", session.create_group(name()?, form.get("Path")).await?, xml::group),
            "GetGroup" => xml::group_with_members(session.get_group(name()?, &self.page()?).await?),
            "ListGroups" => xml::list("Groups", session.list_groups(&self.page()?).await?, xml::group),
            "UpdateGroup" => session.update_group(name()?, form.get("NewGroupName"), form.get("NewPath")).await?,
            "DeleteGroup" => session.delete_group(name()?).await?,
            "AddUserToGroup" => session.add_user_to_group(name()?, user()?).await?,
            "RemoveUserFromGroup" => session.remove_user_from_group(name()?, user()?).await?,
            "ListGroupsForUser" => {
                xml::list("Groups", session.list_groups_for_user(user()?, &self.page()?).await?, xml::group)
            },
        })
    }

    fn on_inline_and_attached_policies(self) -> Call<'a> {
        let Self { session, form, .. } = self;
        let name = move || form.required("PolicyName");
        let arn = move || form.required("PolicyArn");
        calls!(self.action, {
            "PutUserPolicy" | "PutGroupPolicy" | "PutRolePolicy" => {
                session.put_inline_policy(self.holder()?, name()?, form.required("PolicyDocument")?).await?
            },
            "GetUserPolicy" | "GetGroupPolicy" | "GetRolePolicy" => self.get_inline_policy().await?,
            "DeleteUserPolicy" | "DeleteGroupPolicy" | "DeleteRolePolicy" => session.delete_inline_policy(self.holder()?, name()?).await?,
            "ListUserPolicies" | "ListGroupPolicies" | "ListRolePolicies" => {
                xml::texts("PolicyNames", session.list_inline_policies(self.holder()?, &self.page()?).await?)
            },
            "AttachUserPolicy" | "AttachGroupPolicy" | "AttachRolePolicy" => session.attach_policy(self.holder()?, arn()?).await?,
            "DetachUserPolicy" | "DetachGroupPolicy" | "DetachRolePolicy" => session.detach_policy(self.holder()?, arn()?).await?,
            "ListAttachedUserPolicies" | "ListAttachedGroupPolicies" | "ListAttachedRolePolicies" => {
                let arns = session.list_attached_policies(self.holder()?, &self.page()?).await?;
                xml::list("AttachedPolicies", arns, xml::attached_policy)
            },
            "ListEntitiesForPolicy" => self.list_entities().await?,
        })
    }

    fn on_policies(self) -> Call<'a> {
        let Self { session, form, .. } = self;
        let arn = move || form.required("PolicyArn");
        calls!(self.action, {
            "CreatePolicy" => self.create_policy().await?,
            "GetPolicy" => xml::one("Policy", session.get_policy(arn()?).await?, xml::described_policy),
            "ListPolicies" => self.list_policies().await?,
            "DeletePolicy" => session.delete_policy(arn()?).await?,
            "TagPolicy" => session.tag_policy(arn()?, &form.tags()?).await?,
            "UntagPolicy" => session.untag_policy(arn()?, &form.list("TagKeys")?).await?,
            "ListPolicyTags" => xml::list("Tags", session.list_policy_tags(arn()?, &self.page()?).await?, xml::tag),
            "CreatePolicyVersion" => self.create_version().await?,
            "GetPolicyVersion" => {
                let version = session.get_policy_version(arn()?, self.version()?).await?;
                xml::one("PolicyVersion", version, xml::version_with_document)
            },
            "ListPolicyVersions" => {
                xml::list("Versions", session.list_policy_versions(arn()?, &self.page()?).await?, xml::version)
            },
            "SetDefaultPolicyVersion" => session.set_default_policy_version(arn()?, self.version()?).await?,
            "DeletePolicyVersion" => session.delete_policy_version(arn()?, self.version()?).await?,
        })
    }

    fn on_keys(self) -> Call<'a> {
        let Self { session, form, .. } = self;
        let user = form.get("UserName");
        let id = move || form.required("AccessKeyId");
        calls!(self.action, {
            "CreateAccessKey" => self.create_key().await?,
            "ListAccessKeys" => {
                xml::list("AccessKeyMetadata", session.list_access_keys(user, &self.page()?).await?, xml::key)
            },
            "UpdateAccessKey" => session.update_access_key(user, id()?, self.status()?).await?,
            "DeleteAccessKey" => session.delete_access_key(user, id()?).await?,
            "GetAccessKeyLastUsed" => xml::last_use(session.access_key_last_used(id()?).await?),
        })
    }

    async fn create_user(self) -> Result<Output> {
        let form = self.form;
        if form.get("PermissionsBoundary").is_some() {
            return Err(IamError::InvalidInput(NO_BOUNDARIES.to_owned()));
        }
        let user = self
            .session
            .create_user(form.required("UserName")?, form.get("Path"), &form.tags()?)
            .await?;
        Ok(xml::one("User", user, xml::tagged_user))
    }

    async fn get_user(self) -> Result<Output> {
        if let Some(user) = self
            .session
            .key_owner("iam:GetUser", self.form.get("UserName"))
            .await?
        {
            return Ok(xml::one("User", user, xml::tagged_user));
        }
        let id = self.session.account();
        let account = self.session.metadata().account(id).await?;
        let created_ms = account.map_or(0, |account| account.created_ms);
        Ok(xml::output(move |xml| {
            xml.element("User", |xml| {
                xml.leaf("UserId", &id.to_string());
                xml.leaf("Arn", &arn::root(id));
                xml::date(xml, "CreateDate", created_ms);
            });
        }))
    }

    async fn get_inline_policy(self) -> Result<Output> {
        let holder = self.holder()?;
        let policy = self
            .session
            .get_inline_policy(holder, self.form.required("PolicyName")?)
            .await?;
        let (element, name) = (format!("{}Name", holder.noun()), holder.name().to_owned());
        Ok(xml::output(move |xml| {
            xml.leaf(&element, &name);
            xml.leaf("PolicyName", &policy.name);
            xml::document(xml, "PolicyDocument", &policy.document);
        }))
    }

    async fn create_policy(self) -> Result<Output> {
        let tags = self.form.tags()?;
        let new = NewPolicy {
            name: self.form.required("PolicyName")?,
            path: self.form.get("Path"),
            description: self.form.get("Description").unwrap_or_default(),
            document: self.form.required("PolicyDocument")?,
            tags: &tags,
            is_imported: false,
        };
        Ok(xml::one(
            "Policy",
            self.session.create_policy(new).await?,
            xml::described_policy,
        ))
    }

    async fn create_version(self) -> Result<Output> {
        let (arn, document) = (
            self.form.required("PolicyArn")?,
            self.form.required("PolicyDocument")?,
        );
        let activation = if self.form.flag("SetAsDefault")? {
            Activation::SetAsDefault
        } else {
            Activation::KeepDefault
        };
        let version = self
            .session
            .create_policy_version(arn, document, activation)
            .await?;
        Ok(xml::one("PolicyVersion", version, xml::version))
    }

    async fn list_policies(self) -> Result<Output> {
        let scope = match self.form.get("Scope") {
            None | Some("All") => PolicyScope::All,
            Some("AWS") => PolicyScope::BuiltIn,
            Some("Local") => PolicyScope::Local,
            Some(_) => return Err(invalid_value("Scope", "All, AWS or Local")),
        };
        let (only_attached, boundaries) =
            (self.form.flag("OnlyAttached")?, self.wants_boundaries()?);
        let mut page = self.session.list_policies(scope, &self.page()?).await?;
        page.items
            .retain(|it| !boundaries && (!only_attached || it.attachments > 0));
        Ok(xml::list("Policies", page, xml::policy))
    }

    async fn list_entities(self) -> Result<Output> {
        let wanted: &[&str] = match self.form.get("EntityFilter") {
            _ if self.wants_boundaries()? => &[],
            None => &["User", "Group", "Role"],
            Some(kind @ ("User" | "Group" | "Role")) => &[kind],
            Some("LocalManagedPolicy" | "AWSManagedPolicy") => &[],
            Some(_) => return Err(invalid_value("EntityFilter", "User, Group or Role")),
        };
        let arn = self.form.required("PolicyArn")?;
        let mut page = self
            .session
            .list_entities_for_policy(arn, &self.page()?)
            .await?;
        page.items
            .retain(|holder| wanted.contains(&holder.parts().0));
        Ok(xml::holders(page))
    }

    /// Handles CreateAccessKey. `DurationSeconds` and `PolicyDocument` are Holdfast's extensions.
    async fn create_key(self) -> Result<Output> {
        let Self { session, form, .. } = self;
        let seconds = form.number("DurationSeconds")?;
        let new = NewKey {
            expires_ms: seconds.map(|seconds| session.now_ms() + u64::from(seconds) * 1000),
            policy: form.get("PolicyDocument").map(str::to_owned),
            ..NewKey::default()
        };
        let key = session
            .create_access_key(form.get("UserName"), &new)
            .await?;
        let own_name = || session.caller().user.as_ref().map(|user| user.name.clone());
        let user_name = form.get("UserName").map(str::to_owned).or_else(own_name);
        Ok(xml::one("AccessKey", (user_name, key), xml::new_key))
    }

    fn holder(self) -> Result<Holder<'a>> {
        if self.action.contains("Group") {
            self.form.required("GroupName").map(Holder::Group)
        } else if self.action.contains("Role") {
            self.form.required("RoleName").map(Holder::Role)
        } else {
            self.form.required("UserName").map(Holder::User)
        }
    }

    pub(super) fn page(self) -> Result<PageRequest> {
        Ok(PageRequest {
            marker: self.form.get("Marker").map(str::to_owned),
            max_items: self.form.number("MaxItems")?,
            path_prefix: self.form.get("PathPrefix").map(str::to_owned),
        })
    }

    fn version(self) -> Result<u32> {
        let number = self.form.required("VersionId")?.strip_prefix('v');
        number
            .and_then(|it| it.parse().ok())
            .ok_or_else(|| invalid_value("VersionId", "v followed by a number, such as v1"))
    }

    fn status(self) -> Result<KeyStatus> {
        match self.form.required("Status")? {
            "Active" => Ok(KeyStatus::Active),
            "Inactive" => Ok(KeyStatus::Inactive),
            _ => Err(invalid_value("Status", "Active or Inactive")),
        }
    }

    fn wants_boundaries(self) -> Result<bool> {
        match self.form.get("PolicyUsageFilter") {
            None | Some("PermissionsPolicy") => Ok(false),
            Some("PermissionsBoundary") => Ok(true),
            Some(_) => Err(invalid_value(
                "PolicyUsageFilter",
                "PermissionsPolicy or PermissionsBoundary",
            )),
        }
    }
}

fn invalid_value(parameter: &str, values: &str) -> IamError {
    IamError::Validation(format!("{parameter} must be {values}."))
}
