//! The IAM calls on inline policies. A *holder* is the user, group or role that has the policy.

use holdfast_identity::PolicyKind;
use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, InlinePolicy};

use crate::error::{IamError, Result};
use crate::names::{self, MAX_NAME_LEN};
use crate::{Holder, Page, PageRequest, Session, limits, rights};

impl Session {
    /// Creates or replaces an inline policy.
    #[boxed]
    pub async fn put_inline_policy<'a>(
        &'a self,
        holder: Holder<'a>,
        name: &str,
        document: &str,
    ) -> Result<()> {
        let action = format!("iam:Put{}Policy", holder.noun());
        names::check_name("policy", name, MAX_NAME_LEN)?;
        self.change(&action, &format!("{}/{name}", holder.name()), || async {
            let holder_id = self.holder_id(&action, holder, None).await?;
            rights::check_syntax(document)?;
            let mut others = self.metadata().inline_policies(&holder_id).await?;
            let replaced = take(&mut others, name);
            check_total_size(holder, &others, document)?;
            let old = replaced.as_ref().map(|it| it.document.as_str());
            rights::check_denies(document, old, PolicyKind::Identity)?;
            match &replaced {
                Some(old) => self.check_may_replace(&old.document, document)?,
                None => self.check_may_add(document)?,
            }
            let policy = InlinePolicy {
                name: replaced.map_or_else(|| name.to_owned(), |old| old.name),
                document: document.to_owned(),
            };
            Ok(((), vec![IamChange::PutInlinePolicy { holder_id, policy }]))
        })
        .await
    }

    /// Returns an inline policy exactly as it was submitted.
    #[boxed]
    pub async fn get_inline_policy<'a>(
        &'a self,
        holder: Holder<'a>,
        name: &str,
    ) -> Result<InlinePolicy> {
        let action = format!("iam:Get{}Policy", holder.noun());
        let holder_id = self.holder_id(&action, holder, None).await?;
        self.inline_policy(&holder_id, name).await
    }

    /// Deletes an inline policy.
    #[boxed]
    pub async fn delete_inline_policy<'a>(&'a self, holder: Holder<'a>, name: &str) -> Result<()> {
        let action = format!("iam:Delete{}Policy", holder.noun());
        self.change(&action, &format!("{}/{name}", holder.name()), || async {
            let holder_id = self.holder_id(&action, holder, None).await?;
            let InlinePolicy { name, document } = self.inline_policy(&holder_id, name).await?;
            self.check_may_remove(&document)?;
            Ok(((), vec![IamChange::DeleteInlinePolicy { holder_id, name }]))
        })
        .await
    }

    /// Lists the names of a holder's inline policies, in order. The list permission does not reveal
    /// their documents.
    #[boxed]
    pub async fn list_inline_policies<'a>(
        &'a self,
        holder: Holder<'a>,
        page: &PageRequest,
    ) -> Result<Page<String>> {
        let action = format!("iam:List{}Policies", holder.noun());
        let holder_id = self.holder_id(&action, holder, None).await?;
        let policies = self.metadata().inline_policies(&holder_id).await?;
        let names: Vec<String> = policies.into_iter().map(|policy| policy.name).collect();
        page.select(names, |name| name.to_ascii_lowercase())
    }

    async fn inline_policy(&self, holder_id: &str, name: &str) -> Result<InlinePolicy> {
        names::check_name("policy", name, MAX_NAME_LEN)?;
        let mut policies = self.metadata().inline_policies(holder_id).await?;
        take(&mut policies, name).ok_or_else(|| IamError::not_found("inline policy", name))
    }
}

fn take(policies: &mut Vec<InlinePolicy>, name: &str) -> Option<InlinePolicy> {
    let index = policies
        .iter()
        .position(|it| it.name.eq_ignore_ascii_case(name))?;
    Some(policies.swap_remove(index))
}

fn check_total_size(holder: Holder<'_>, others: &[InlinePolicy], document: &str) -> Result<()> {
    let documents = others
        .iter()
        .map(|it| it.document.as_str())
        .chain([document]);
    let total: usize = documents.map(limits::policy_chars).sum();
    let quota = match holder {
        Holder::User(_) => "UserPolicySize",
        Holder::Group(_) => "GroupPolicySize",
        Holder::Role(_) => "RolePolicySize",
    };
    limits::check(quota, total, limits::INLINE_CHARS)
}
