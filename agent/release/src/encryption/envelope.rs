//! A data key, sealed for each machine of an audience.
//!
//! | bytes | what |
//! |---|---|
//! | 8 | `swellk1\n` |
//! | 4, and so many | the header, as JSON |
//! | 4, and 112 each | the recipients, sorted: a node's id, and the key sealed for it |
//! | the rest | what the key encrypts, if it is small |
//!
//! Every sealed key is bound to the header. So a recipient that can open its own knows the audience to be true, and may
//! seal the key again for a member that joined later.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey};
use groundswell_protocol::trust::census::{Census, Member};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::policy::FleetId;
use serde::{Deserialize, Serialize};

use super::DataKey;
use super::sealing::{SEALED_BYTES, seal_for, unseal_for};
use super::source::WrappedKey;

const MAGIC: &[u8; 8] = b"swellk1\n";
const NODE_ID_BYTES: usize = 32;
const RECIPIENT_BYTES: usize = NODE_ID_BYTES + SEALED_BYTES;

/// The members that may read something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audience {
    /// A member must match each.
    pub selects: Vec<Select>,
    /// If set, no other member is in the audience.
    pub only: Option<NodeId>,
}

impl Audience {
    pub fn members<'a>(&'a self, census: &'a Census) -> impl Iterator<Item = NodeId> + 'a {
        census.members.iter().filter(|member| self.matches(census, member)).map(|member| member.node)
    }

    pub fn includes(&self, census: &Census, node: &NodeId) -> bool {
        census.member(node).is_some_and(|member| self.matches(census, member))
    }

    fn matches(&self, census: &Census, member: &Member) -> bool {
        self.only.is_none_or(|only| only == member.node)
            && self.selects.iter().all(|select| select.includes(census, member))
    }
}

/// The readable part of an envelope, which says whom the key is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub fleet: FleetId,
    /// The version of the census that it was sealed for.
    pub census: u32,
    pub audience: Audience,
    /// Tells keys apart, and reveals nothing of them.
    pub key_id: Digest,
    /// The key for operators, so that a later release can use it again.
    pub kept: Option<WrappedKey>,
    /// Free-form data for the code that made the envelope.
    pub about: serde_json::Value,
}

/// A header as it was written, which is what sealed keys are bound to.
#[derive(Clone, Debug)]
pub struct Binding {
    pub header: Header,
    pub text: String,
}

impl Binding {
    pub fn parse(text: &str) -> Option<Self> {
        Some(Self { header: serde_json::from_str(text).ok()?, text: text.to_owned() })
    }

    pub fn id(&self) -> Digest {
        Digest::of(self.text.as_bytes())
    }

    /// Seals `key` for a node, bound to this header. Returns `None` if the node's id is no usable key.
    pub fn seal(&self, key: &DataKey, to: &NodeId) -> Option<Vec<u8>> {
        seal_for(&key.0, to, &self.id().0)
    }

    /// Opens a key that was sealed for `identity`. Returns `None` unless it is the one that the header names.
    pub fn open(&self, sealed: &[u8], identity: &KeyPair) -> Option<DataKey> {
        unseal_for(sealed, identity, &self.id().0).map(DataKey).filter(|key| key.id() == self.header.key_id)
    }
}

impl DataKey {
    pub fn id(&self) -> Digest {
        Digest(blake3::derive_key("groundswell 2026 data key id", &self.0))
    }
}

/// A parsed envelope, which borrows from its bytes.
#[derive(Clone, Debug)]
pub struct Envelope<'a> {
    pub binding: Binding,
    recipients: &'a [[u8; RECIPIENT_BYTES]],
    pub content: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Encodes an envelope with `key` sealed for each member of the header's audience. `on_sealed` is called after
    /// each.
    pub fn make(
        header: Header,
        key: &DataKey,
        census: &Census,
        content: &[u8],
        on_sealed: &dyn Fn(),
    ) -> Vec<u8> {
        let text = serde_json::to_string(&header).expect("BUG: a header is plain data");
        let binding = Binding { header, text };
        let mut recipients = Vec::new();
        for node in binding.header.audience.members(census) {
            // A node whose id is no usable key cannot sign either.
            if let Some(sealed_key) = binding.seal(key, &node) {
                recipients.extend(node.0);
                recipients.extend(sealed_key);
            }
            on_sealed();
        }
        Self::encode(&binding, &recipients, content)
    }

    /// Encodes it again without the recipients that are not among `nodes`. That needs no key.
    pub fn only_for(&self, nodes: &[NodeId]) -> Vec<u8> {
        let mut kept = self.recipients.to_vec();
        kept.retain(|recipient| nodes.iter().any(|node| recipient.starts_with(&node.0)));
        Self::encode(&self.binding, kept.as_flattened(), self.content)
    }

    fn encode(binding: &Binding, recipients: &[u8], content: &[u8]) -> Vec<u8> {
        let length_prefix =
            |number: usize| u32::try_from(number).expect("BUG: a census is bounded").to_le_bytes();
        let text = binding.text.as_bytes();
        let listed = recipients.len() / RECIPIENT_BYTES;
        [MAGIC, &length_prefix(text.len())[..], text, &length_prefix(listed), recipients, content].concat()
    }

    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let split_list = |bytes: &'a [u8], item_bytes: usize| {
            let (count, rest) = bytes.split_first_chunk()?;
            rest.split_at_checked((u32::from_le_bytes(*count) as usize).checked_mul(item_bytes)?)
        };
        let (text, rest) = split_list(bytes.strip_prefix(MAGIC)?, 1)?;
        let (recipients, content) = split_list(rest, RECIPIENT_BYTES)?;
        let binding = Binding::parse(str::from_utf8(text).ok()?)?;
        Some(Self { binding, recipients: recipients.as_chunks().0, content })
    }

    pub fn recipients(&self) -> impl Iterator<Item = NodeId> {
        self.recipients.iter().filter_map(|recipient| recipient.first_chunk().copied().map(PublicKey))
    }

    /// The key as it is sealed for `node`.
    pub fn sealed_for(&self, node: &NodeId) -> Option<&'a [u8]> {
        let index =
            self.recipients.binary_search_by(|recipient| recipient[..NODE_ID_BYTES].cmp(&node.0)).ok()?;
        Some(&self.recipients[index][NODE_ID_BYTES..])
    }

    /// Returns the data key, if `identity` is among the recipients.
    pub fn open(&self, identity: &KeyPair) -> Option<DataKey> {
        self.binding.open(self.sealed_for(&identity.public())?, identity)
    }
}
