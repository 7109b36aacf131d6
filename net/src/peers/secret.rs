//! The cluster's secret, and the per-node keys that are derived from it.
//!
//! A node's key is a one-way function of the secret and the node's name. An attacker who steals it
//! can sign requests only to that node, which is already compromised. Files hold one secret or key
//! per line. The first one signs and all are accepted, so that a secret can be rotated while the
//! cluster runs.

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::{Peer, PeerRole};

/// The secret with which gateways and workers sign requests. Never printed.
#[derive(Clone)]
pub struct ClusterSecret(Key);

/// The key with which one node verifies signatures. Never printed.
#[derive(Clone)]
pub struct NodeKey(Key);

type Key = Zeroizing<[u8; KEY_LEN]>;

/// Why a secret file is invalid. The messages reveal nothing of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// The file contains no secret.
    #[error("the file contains no secret")]
    Empty,
    /// A line is not in the format that `holdfast admin certs` writes.
    #[error("line {0} is not a secret created by `holdfast admin certs`")]
    Malformed(usize),
    /// The file has more secrets than a rotation needs.
    #[error("it holds more than {MAX_KEYS} secrets")]
    TooMany,
    /// A gateway or worker was given a node's key.
    #[error("it holds a node's key, and this process needs the cluster's secret")]
    NotForClients,
    /// A node was given the cluster's secret, with which it could command other nodes.
    #[error("it holds the cluster's secret, but a storage node may only have its own node key")]
    NotForNodes,
    /// A node was given another node's key.
    #[error("it holds the key of another node")]
    OtherNode,
}

impl ClusterSecret {
    /// Generates a random secret.
    pub fn generate() -> Self {
        Self(Zeroizing::new(rand::random()))
    }

    /// Derives the key of the node with this name.
    pub fn node_key(&self, node: &str) -> NodeKey {
        let mut mac = new_mac(&self.0);
        mac.update(NODE_KEY_LABEL);
        mac.update(node.as_bytes());
        NodeKey(Zeroizing::new(mac.finalize().into_bytes().into()))
    }

    /// Formats the secret as a line of a secret file.
    pub fn line(&self) -> Zeroizing<String> {
        Zeroizing::new(format!(
            "{CLUSTER_SECRET} {}\n",
            encode_key(&self.0).as_str()
        ))
    }

    /// Parses the secrets of a file. The first one is used for signing.
    ///
    /// # Errors
    /// If the file holds anything else.
    pub fn parse_file(text: &str) -> Result<Vec<Self>, SecretError> {
        parse_lines(text, |words| match words {
            [CLUSTER_SECRET, key] => decode_key(key).map(Self).map(Ok),
            [NODE_KEY, _, _] => Some(Err(SecretError::NotForClients)),
            _ => None,
        })
    }
}

impl NodeKey {
    /// Formats the key as a line of the secret file of `node`.
    pub fn line(&self, node: &str) -> Zeroizing<String> {
        Zeroizing::new(format!(
            "{NODE_KEY} {node} {}\n",
            encode_key(&self.0).as_str()
        ))
    }

    /// Parses the keys in the secret file of `node`.
    ///
    /// # Errors
    /// If the file holds anything else.
    pub fn parse_file(text: &str, node: &str) -> Result<Vec<Self>, SecretError> {
        parse_lines(text, |words| match words {
            [NODE_KEY, owner, key] if *owner == node => decode_key(key).map(Self).map(Ok),
            [NODE_KEY, _, _] => Some(Err(SecretError::OtherNode)),
            [CLUSTER_SECRET, _] => Some(Err(SecretError::NotForNodes)),
            _ => None,
        })
    }

    pub(super) fn mac(&self) -> Hmac<Sha256> {
        new_mac(&self.0)
    }
}

/// The secrets or keys of a process, depending on its role.
#[derive(Debug, Clone)]
pub(super) enum Secrets {
    /// The secrets of a gateway or worker. Never empty.
    Cluster(Vec<ClusterSecret>),
    /// The keys of a node. Never empty.
    Node(Vec<NodeKey>),
}

impl Secrets {
    pub(super) fn parse_file(text: &str, me: &Peer) -> Result<Self, SecretError> {
        match me.role {
            PeerRole::Gateway | PeerRole::Worker => {
                ClusterSecret::parse_file(text).map(Self::Cluster)
            }
            PeerRole::Node => NodeKey::parse_file(text, &me.name).map(Self::Node),
        }
    }
}

/// Parses each line that is not empty or a comment. `parse` gets the line's words, and returns
/// `None` for a line that it does not recognize.
fn parse_lines<T>(
    text: &str,
    parse: impl Fn(&[&str]) -> Option<Result<T, SecretError>>,
) -> Result<Vec<T>, SecretError> {
    let mut found = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let words: Vec<&str> = line.split_whitespace().collect();
        if words.first().is_none_or(|word| word.starts_with('#')) {
            continue;
        }
        if found.len() == MAX_KEYS {
            return Err(SecretError::TooMany);
        }
        found.push(parse(&words).ok_or(SecretError::Malformed(number + 1))??);
    }
    if found.is_empty() {
        return Err(SecretError::Empty);
    }
    Ok(found)
}

fn new_mac(key: &Key) -> Hmac<Sha256> {
    Hmac::new_from_slice(key.as_slice()).expect("HMAC takes keys of every length")
}

fn encode_key(key: &Key) -> Zeroizing<String> {
    Zeroizing::new(hex::encode(key.as_slice()))
}

fn decode_key(text: &str) -> Option<Key> {
    let mut key = Zeroizing::new([0; KEY_LEN]);
    hex::decode_to_slice(text, key.as_mut_slice()).ok()?;
    Some(key)
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(..)")
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(..)")
    }
}

const KEY_LEN: usize = 32;

/// The current secret, its replacement, and one left over from an earlier rotation.
const MAX_KEYS: usize = 3;

const CLUSTER_SECRET: &str = "cluster-secret";
const NODE_KEY: &str = "node-key";
const NODE_KEY_LABEL: &[u8] = b"holdfast node key 1\0";

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(secret: &ClusterSecret) -> String {
        secret.line().to_string()
    }

    #[test]
    fn secret_files_for_another_role_or_node_are_rejected() {
        let secret = ClusterSecret::generate();
        let node_file = secret.node_key("n1").line("n1").to_string();
        let (cluster_file, n1) = (text_of(&secret), "n1");
        assert_eq!(ClusterSecret::parse_file(&cluster_file).unwrap().len(), 1);
        assert_eq!(NodeKey::parse_file(&node_file, n1).unwrap().len(), 1);

        let refused = NodeKey::parse_file(&cluster_file, n1).unwrap_err();
        assert_eq!(refused, SecretError::NotForNodes);
        let refused = NodeKey::parse_file(&node_file, "n2").unwrap_err();
        assert_eq!(refused, SecretError::OtherNode);
        let refused = ClusterSecret::parse_file(&node_file).unwrap_err();
        assert_eq!(refused, SecretError::NotForClients);
    }

    #[test]
    fn empty_malformed_and_overlong_secret_files_are_rejected() {
        let empty = ["", "\n", "# cluster-secret\n"];
        for text in empty {
            let refused = ClusterSecret::parse_file(text).unwrap_err();
            assert_eq!(refused, SecretError::Empty, "{text:?}");
        }
        let good = text_of(&ClusterSecret::generate());
        let malformed = [
            "changeme".to_owned(),
            "cluster-secret".to_owned(),
            good.trim_end()[..good.len() - 3].to_owned(),
            format!("{} more", good.trim_end()),
            good.replace("cluster-secret ", "cluster-secret zz"),
        ];
        for text in malformed {
            let refused = ClusterSecret::parse_file(&text).unwrap_err();
            assert_eq!(refused, SecretError::Malformed(1), "{text:?}");
        }
        let refused = ClusterSecret::parse_file(&good.repeat(4)).unwrap_err();
        assert_eq!(refused, SecretError::TooMany);
    }

    #[test]
    fn debug_output_hides_keys() {
        let secret = ClusterSecret::generate();
        let key = secret.node_key("n1");
        for (presented, line) in [
            (format!("{secret:?}"), secret.line()),
            (format!("{key:?}"), key.line("n1")),
        ] {
            let hex = line.split_whitespace().last().unwrap();
            assert!(!presented.contains(&hex[..8]), "{presented}");
        }
    }

    /// The derivation must never change, so that nodes and gateways of different versions agree.
    #[test]
    fn node_key_derivation_is_stable() {
        let secret = ClusterSecret(Zeroizing::new([7; KEY_LEN]));
        let line = secret.node_key("n1").line("n1");
        assert_eq!(
            line.as_str(),
            "node-key n1 fa91eec6002f9871d4510a7d8a6f89cd9c7f1f6e816072f2e3eb257067c7fcfc\n"
        );
    }
}
