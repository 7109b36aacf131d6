//! Access control lists of buckets and objects. Their serde form is stored in the metadata.

use serde::{Deserialize, Serialize};

use crate::{Account, AccountId};

/// Defines an enum whose variants have AWS's spelling in requests and in storage.
macro_rules! named_enum {
    ($(#[$meta:meta])* $name:ident { $($(#[$attribute:meta])* $variant:ident = $text:literal,)+ }) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        $(#[$meta])*
        pub enum $name {
            $(#[doc = concat!("`", $text, "`")] #[serde(rename = $text)] $(#[$attribute])* $variant,)+
        }

        impl $name {
            /// Parses AWS's spelling.
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$variant),)+
                    _ => None,
                }
            }

            /// Returns AWS's spelling.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}
pub(crate) use named_enum;

/// The grants on a bucket or on one version of an object. The list may be empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// The grants, in the order in which they were given.
    pub grants: Vec<Grant>,
}

/// One entry of an ACL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The receiver of the permission.
    pub grantee: Grantee,
    /// The permission granted.
    pub permission: Permission,
}

/// The receiver of a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grantee {
    /// Every request, signed or not.
    AllUsers,
    /// Every signed request, from any account.
    AuthenticatedUsers,
    /// AWS's log delivery group. The grant is stored, and no request belongs to the group.
    LogDelivery,
    /// One account.
    Account(Account),
}

named_enum! {
    /// The right that a grant gives.
    Permission {
        Read = "READ",
        Write = "WRITE",
        ReadAcp = "READ_ACP",
        WriteAcp = "WRITE_ACP",
        FullControl = "FULL_CONTROL",
    }
}

named_enum! {
    /// A value of the `x-amz-acl` header.
    CannedAcl {
        Private = "private",
        PublicRead = "public-read",
        PublicReadWrite = "public-read-write",
        AuthenticatedRead = "authenticated-read",
        AwsExecRead = "aws-exec-read",
        BucketOwnerRead = "bucket-owner-read",
        BucketOwnerFullControl = "bucket-owner-full-control",
        LogDeliveryWrite = "log-delivery-write",
    }
}

impl Acl {
    /// Returns an ACL with full control for the owner and no other grant.
    pub fn private(owner: &Account) -> Self {
        let grant = Grant {
            grantee: Grantee::Account(owner.clone()),
            permission: Permission::FullControl,
        };
        Self {
            grants: vec![grant],
        }
    }

    /// Whether it equals [`Self::private`] for this owner.
    pub fn is_private(&self, owner: AccountId) -> bool {
        matches!(&self.grants[..], [grant]
            if grant.grantee.is_account(owner) && grant.permission == Permission::FullControl)
    }

    /// Whether it has a grant to all users or to all authenticated users.
    pub fn is_public(&self) -> bool {
        self.grants.iter().any(|grant| grant.grantee.is_public())
    }

    /// Whether it has a grant to a group or to an account other than the owner.
    pub fn grants_to_others(&self, owner: AccountId) -> bool {
        !self.grants.iter().all(|it| it.grantee.is_account(owner))
    }

    /// Returns the grants in response order: groups first, then accounts.
    pub fn listed(&self) -> Vec<&Grant> {
        let mut grants: Vec<&Grant> = self.grants.iter().collect();
        grants.sort_by_key(|grant| matches!(grant.grantee, Grantee::Account(_)));
        grants
    }
}

impl Grantee {
    /// Returns the group with this URI.
    pub fn from_uri(uri: &str) -> Option<Self> {
        [Self::AllUsers, Self::AuthenticatedUsers, Self::LogDelivery]
            .into_iter()
            .find(|group| group.uri() == Some(uri))
    }

    /// Returns the URI of a group, or `None` for an account.
    pub const fn uri(&self) -> Option<&'static str> {
        match self {
            Self::AllUsers => Some("http://acs.amazonaws.com/groups/global/AllUsers"),
            Self::AuthenticatedUsers => {
                Some("http://acs.amazonaws.com/groups/global/AuthenticatedUsers")
            }
            Self::LogDelivery => Some("http://acs.amazonaws.com/groups/s3/LogDelivery"),
            Self::Account(_) => None,
        }
    }

    /// Whether a grant to it is subject to the public access block.
    pub const fn is_public(&self) -> bool {
        matches!(self, Self::AllUsers | Self::AuthenticatedUsers)
    }

    pub(crate) fn is_account(&self, id: AccountId) -> bool {
        matches!(self, Self::Account(account) if account.id == id)
    }
}

impl Permission {
    pub(crate) fn includes(self, needed: Self) -> bool {
        self == needed || self == Self::FullControl
    }
}

impl CannedAcl {
    /// Expands the canned ACL to its grants. For the ACL of a bucket, pass its owner twice.
    pub fn acl(self, owner: &Account, bucket_owner: &Account) -> Acl {
        use Permission::{FullControl, Read, ReadAcp, Write};
        let mut acl = Acl::private(owner);
        let (grantee, permissions): (_, &[Permission]) = match self {
            Self::Private | Self::AwsExecRead => return acl,
            Self::BucketOwnerRead | Self::BucketOwnerFullControl if owner.id == bucket_owner.id => {
                return acl;
            }
            Self::PublicRead => (Grantee::AllUsers, &[Read]),
            Self::PublicReadWrite => (Grantee::AllUsers, &[Read, Write]),
            Self::AuthenticatedRead => (Grantee::AuthenticatedUsers, &[Read]),
            Self::BucketOwnerRead => (Grantee::Account(bucket_owner.clone()), &[Read]),
            Self::BucketOwnerFullControl => {
                (Grantee::Account(bucket_owner.clone()), &[FullControl])
            }
            Self::LogDeliveryWrite => (Grantee::LogDelivery, &[Write, ReadAcp]),
        };
        acl.grants
            .extend(permissions.iter().map(|&permission| Grant {
                grantee: grantee.clone(),
                permission,
            }));
        acl
    }

    /// Whether its grants are public.
    pub const fn is_public(self) -> bool {
        matches!(
            self,
            Self::PublicRead | Self::PublicReadWrite | Self::AuthenticatedRead
        )
    }
}
