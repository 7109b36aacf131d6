//! Accounts, users and their policies, created through the IAM API.

use serde_json::{Value, json};

use super::client::{Call, Client, encode};
use super::server::Server;
use super::xml::Element;

/// An IAM user and a client with its key.
#[derive(Debug, Clone)]
pub struct User {
    pub arn: String,
    pub client: Client,
}

impl User {
    /// The ARN that names the user's whole account in a policy.
    pub fn account_arn(&self) -> String {
        let (account, _) = self.arn.rsplit_once(':').expect("it is an ARN");
        format!("{account}:root")
    }
}

impl Server {
    /// Creates an account and returns a client with its root key.
    pub fn create_account(&self, name: &str) -> Client {
        let key = self.admin_json(&["iam", "account", "create", name]);
        let half = |name: &str| key[name].as_str().expect("a new account has a key");
        self.client()
            .with_key(half("access_key"), half("secret_key"))
    }
}

impl Client {
    /// The same client with another key.
    pub fn with_key(&self, access_key: &str, secret_key: &str) -> Self {
        self.signing(|signer| {
            access_key.clone_into(&mut signer.access_key);
            secret_key.clone_into(&mut signer.secret_key);
        })
    }

    /// The same client without a key. It signs neither requests nor forms.
    pub fn anonymous(&self) -> Self {
        self.with_key("", "")
    }

    /// Calls an IAM action that must succeed, and returns the response's root element.
    pub fn iam(&self, action: &str, parameters: &[(&str, &str)]) -> Element {
        self.query_api(("iam", "2010-05-08"), action, parameters)
    }

    /// Calls an STS action that must succeed, and returns a client with its temporary key.
    pub fn session(&self, action: &str, parameters: &[(&str, &str)]) -> Self {
        let response = self.query_api(("sts", "2011-06-15"), action, parameters);
        let result = response.child(&format!("{action}Result"));
        let key = result
            .and_then(|it| it.child("Credentials"))
            .expect("the response has credentials");
        let client = self.with_key(key.text_of("AccessKeyId"), key.text_of("SecretAccessKey"));
        client.signing(|signer| signer.token = Some(key.text_of("SessionToken").to_owned()))
    }

    /// Creates a role in the first account that trusts this account, and returns its ARN.
    pub fn create_role(&self, name: &str, statements: &[Value]) -> String {
        let trust = json!({"Effect": "Allow", "Principal": {"AWS": "100000000001"}, "Action": "sts:AssumeRole"});
        self.iam(
            "CreateRole",
            &[
                ("RoleName", name),
                ("AssumeRolePolicyDocument", &policy_document(&[trust])),
            ],
        );
        if !statements.is_empty() {
            let policy = policy_document(statements);
            self.iam(
                "PutRolePolicy",
                &[
                    ("RoleName", name),
                    ("PolicyName", "test"),
                    ("PolicyDocument", &policy),
                ],
            );
        }
        format!("arn:aws:iam::100000000001:role/{name}")
    }

    /// A session of a role, with these statements as its session policy.
    pub fn assume_role(&self, arn: &str, statements: &[Value]) -> Self {
        let policy = policy_document(statements);
        self.session(
            "AssumeRole",
            &[
                ("RoleArn", arn),
                ("RoleSessionName", "test"),
                ("Policy", &policy),
            ],
        )
    }

    fn query_api(
        &self,
        (service, version): (&str, &str),
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Element {
        let mut form = format!("Action={action}&Version={version}");
        for (name, value) in parameters {
            form.push_str(&format!("&{name}={}", encode(value, false)));
        }
        let call = Call::new("POST", "/")
            .header("content-type", "application/x-www-form-urlencoded")
            .body(form.as_bytes());
        let client = self.signing(|signer| service.clone_into(&mut signer.service));
        Element::parse(&client.expect(200, &call).body)
    }

    /// Creates a user with a key and no rights.
    pub fn create_user(&self, name: &str) -> User {
        let create = |kind: &str| {
            let response = self.iam(&format!("Create{kind}"), &[("UserName", name)]);
            let result = response.child(&format!("Create{kind}Result"));
            let created = result.and_then(|result| result.child(kind));
            created.expect("the response describes it").clone()
        };
        let (user, key) = (create("User"), create("AccessKey"));
        User {
            arn: user.text_of("Arn").to_owned(),
            client: self.with_key(key.text_of("AccessKeyId"), key.text_of("SecretAccessKey")),
        }
    }

    /// Replaces the user's one inline policy.
    pub fn put_user_policy(&self, user: &str, statements: &[Value]) {
        let parameters = [
            ("UserName", user),
            ("PolicyName", "test"),
            ("PolicyDocument", &policy_document(statements)),
        ];
        self.iam("PutUserPolicy", &parameters);
    }

    /// Deletes the user's inline policy, which must exist.
    pub fn delete_user_policy(&self, user: &str) {
        let parameters = [("UserName", user), ("PolicyName", "test")];
        self.iam("DeleteUserPolicy", &parameters);
    }

    /// The id that names the client's account in an ACL.
    pub fn canonical_id(&self) -> String {
        let list = Element::parse(&self.expect(200, &Call::new("GET", "/")).body);
        let owner = list.child("Owner").expect("the list has an owner");
        owner.text_of("ID").to_owned()
    }
}

/// A policy with these statements.
pub fn policy_document(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}
