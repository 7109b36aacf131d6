//! The calls on roles and OpenID Connect providers, and their results.

use std::collections::BTreeMap;

use futures::FutureExt;
use holdfast_iam::names::{self, TagCase};
use holdfast_iam::{Entity, NewRole, Page, PageRequest, RoleUpdate};
use holdfast_iam::{IamError, Result};
use holdfast_metadata::identity::InstanceProfile::{self, Empty, WithRole};
use holdfast_metadata::identity::{IamRole, OidcProvider, OidcSettings};
use holdfast_s3::xml::XmlWriter;

use super::absent::NO_BOUNDARIES;
use super::calls::{Call, IntoOutput, Request, calls};
use super::xml::{self, Output};

const PROFILE_NAME: &str = "InstanceProfileName";
const PROVIDER_ARN: &str = "OpenIDConnectProviderArn";

impl<'a> Request<'a> {
    pub(super) fn dispatch_role_call(self) -> Call<'a> {
        let Self { session, form, .. } = self;
        let name = move || form.required("RoleName");
        calls!(self.action, {
            "CreateRole" => self.create_role().await?,
            "GetRole" => xml::one("Role", session.get_role(name()?).await?, tagged_role),
            "ListRoles" => xml::list("Roles", session.list_roles(&self.page()?).await?, role),
            "UpdateRole" => session.update_role(name()?, self.role_update(None)?).await.map(|_| xml::output(|_| ()))?,
            "UpdateRoleDescription" => xml::one("Role", session.update_role(name()?, self.role_update(None)?).await?, tagged_role),
            "UpdateAssumeRolePolicy" => {
                let trust = Some(form.required("PolicyDocument")?);
                session.update_role(name()?, RoleUpdate { trust, ..RoleUpdate::default() }).await.map(drop)?
            },
            "DeleteRole" => session.delete_role(name()?).await?,
            "TagRole" => session.edit_role_tags("iam:TagRole", name()?, &form.tags()?, &[]).await?,
            "UntagRole" => session.edit_role_tags("iam:UntagRole", name()?, &[], &form.list("TagKeys")?).await?,
            "ListRoleTags" => xml::list("Tags", session.list_role_tags(name()?, &self.page()?).await?, xml::tag),
            "CreateInstanceProfile" => xml::one("InstanceProfile", self.change_profile(None, Some(Empty)).await?, profile),
            "AddRoleToInstanceProfile" => self.change_profile(Some(Empty), Some(WithRole)).await.map(drop)?,
            "RemoveRoleFromInstanceProfile" => self.change_profile(Some(WithRole), Some(Empty)).await.map(drop)?,
            "DeleteInstanceProfile" => self.change_profile(Some(Empty), None).await.map(drop)?,
            "GetInstanceProfile" => xml::one("InstanceProfile", session.get_instance_profile(form.required(PROFILE_NAME)?).await?, profile),
            "ListInstanceProfilesForRole" => {
                let found: IamRole = session.find("iam:ListInstanceProfilesForRole", name()?).await?;
                let items = Vec::from_iter((found.instance_profile == Some(WithRole)).then_some(found));
                xml::list("InstanceProfiles", Page { items, marker: None }, profile)
            },
        })
    }

    async fn change_profile(
        self,
        from: Option<InstanceProfile>,
        to: Option<InstanceProfile>,
    ) -> Result<IamRole> {
        let (form, name) = (self.form, self.form.required(PROFILE_NAME)?);
        if form
            .get("RoleName")
            .is_some_and(|it| !it.eq_ignore_ascii_case(name))
            || !form.tags()?.is_empty()
        {
            return Err(IamError::InvalidInput(
                "An instance profile has no tags, and holds only the role of the same name."
                    .to_owned(),
            ));
        }
        let action = format!("iam:{}", self.action);
        self.session
            .change_instance_profile(&action, name, from, to)
            .await
    }

    pub(super) fn dispatch_provider_call(self) -> Call<'a> {
        let Self { session, form, .. } = self;
        calls!(self.action, {
            "CreateOpenIDConnectProvider" => self.create_provider().await?,
            "GetOpenIDConnectProvider" => provider(session.get_provider(form.required(PROVIDER_ARN)?).await?),
            "ListOpenIDConnectProviders" => {
                let page = session.list_providers(&PageRequest::default()).await?;
                xml::list("OpenIDConnectProviderList", page, |xml, it| xml.leaf("Arn", &it.arn()))
            },
            "DeleteOpenIDConnectProvider" => session.delete_provider(form.required(PROVIDER_ARN)?).await?,
            "ListOpenIDConnectProviderTags" => {
                let found = session.find_provider("iam:ListOpenIDConnectProviderTags", form.required(PROVIDER_ARN)?).await?;
                xml::list("Tags", self.page()?.select(Vec::from_iter(found.tags), |it| it.0.clone())?, xml::tag)
            },
            "AddClientIDToOpenIDConnectProvider"
            | "RemoveClientIDFromOpenIDConnectProvider"
            | "UpdateOpenIDConnectProviderThumbprint"
            | "TagOpenIDConnectProvider"
            | "UntagOpenIDConnectProvider" => {
                let action = format!("iam:{}", self.action);
                session.update_provider(&action, form.required(PROVIDER_ARN)?, |it| self.edit_provider(it)).await.map(drop)?
            },
        })
    }

    async fn create_role(self) -> Result<Output> {
        let form = self.form;
        if form.has("PermissionsBoundary") {
            return Err(IamError::InvalidInput(NO_BOUNDARIES.to_owned()));
        }
        let new = NewRole {
            name: form.required("RoleName")?,
            path: form.get("Path"),
            settings: self.role_update(Some(form.required("AssumeRolePolicyDocument")?))?,
            tags: &form.tags()?,
        };
        Ok(xml::one(
            "Role",
            self.session.create_role(new).await?,
            tagged_role,
        ))
    }

    fn role_update(self, trust: Option<&'a str>) -> Result<RoleUpdate<'a>> {
        Ok(RoleUpdate {
            trust,
            description: self.form.get("Description"),
            max_session_seconds: self.form.number("MaxSessionDuration")?,
        })
    }

    async fn create_provider(self) -> Result<Output> {
        let settings = OidcSettings {
            issuer: self.form.required("Url")?.to_owned(),
            audiences: self.form.list("ClientIDList")?,
            ..OidcSettings::default()
        };
        let created = self.session.create_provider(&settings, |it| {
            it.thumbprints = self.form.list("ThumbprintList")?;
            it.tags = TagCase::Significant.edit(&it.tags, &self.form.tags()?, &[])?;
            Ok(())
        });
        let created = created.await?;
        // The response has no field for warnings, so a failure appears only as a status finding.
        self.session.test_provider(&created).await;
        Ok(xml::output(move |xml| {
            xml.leaf(PROVIDER_ARN, &created.arn());
            tags(xml, &created.tags);
        }))
    }

    fn edit_provider(self, provider: &mut OidcProvider) -> Result<()> {
        let (form, audiences) = (self.form, &mut provider.settings.audiences);
        if self.action.contains("ClientID") {
            let id = form.required("ClientID")?;
            audiences.retain(|it| it != id);
            audiences.extend(self.action.starts_with("Add").then(|| id.to_owned()));
        } else if self.action.ends_with("Thumbprint") {
            provider.thumbprints = form.list("ThumbprintList")?;
        } else {
            provider.tags =
                TagCase::Significant.edit(&provider.tags, &form.tags()?, &form.list("TagKeys")?)?;
        }
        Ok(())
    }
}

/// Writes a role without its tags, as in AWS's list responses.
fn role(xml: &mut XmlWriter, role: &IamRole) {
    xml.leaf("Path", &role.path);
    xml.leaf("RoleName", &role.name);
    xml.leaf("RoleId", &role.id);
    xml.leaf("Arn", &role.arn());
    xml::date(xml, "CreateDate", role.created_ms);
    xml::document(xml, "AssumeRolePolicyDocument", &role.trust);
    xml.leaf_if(
        "Description",
        Some(role.description.as_str()).filter(|it| !it.is_empty()),
    );
    xml.number("MaxSessionDuration", u64::from(role.max_session_seconds));
}

fn profile(xml: &mut XmlWriter, record: &IamRole) {
    xml.leaf("Path", &record.path);
    xml.leaf("InstanceProfileName", &record.name);
    xml.leaf("InstanceProfileId", &record.id.replacen("AROA", "AIPA", 1));
    xml.leaf(
        "Arn",
        &names::arn(
            record.account,
            "instance-profile",
            &record.path,
            &record.name,
        ),
    );
    xml::date(xml, "CreateDate", record.created_ms);
    let attached_role = (record.instance_profile == Some(WithRole)).then_some(record);
    xml::members(xml, "Roles", attached_role, role);
}

fn tagged_role(xml: &mut XmlWriter, record: &IamRole) {
    role(xml, record);
    tags(xml, &record.tags);
}

fn provider(provider: OidcProvider) -> Output {
    xml::output(move |xml| {
        xml.leaf("Url", &provider.name);
        xml::text_members(xml, "ClientIDList", &provider.settings.audiences);
        xml::text_members(xml, "ThumbprintList", &provider.thumbprints);
        xml::date(xml, "CreateDate", provider.created_ms);
        tags(xml, &provider.tags);
    })
}

fn tags(xml: &mut XmlWriter, tags: &BTreeMap<String, String>) {
    if !tags.is_empty() {
        xml::members(xml, "Tags", tags.clone(), |xml, pair| xml::tag(xml, &pair));
    }
}
