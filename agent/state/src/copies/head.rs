//! The signed description of a copy.
//!
//! Its signed form is fixed, so what the packed format adds follows the sealed secret, which has a fixed length.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey};
use groundswell_protocol::state::history::Point;
use groundswell_protocol::state::{DatasetId, Position};
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_protocol::wire::codec;
use groundswell_release::signed::{Message, Signed};
use serde::Serialize;
use wincode::{SchemaRead, SchemaWrite};

use crate::Format;
use crate::order::Made;

const SEALED_BYTES: usize = 80;

/// Describes a copy: whose state it is, from when, and which objects belong to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Head {
    pub owner: NodeId,
    /// The owner's name.
    pub name: String,
    pub component: ComponentName,
    pub version: String,
    /// When the snapshot was made. It tells the copies of one component apart, and does not order them.
    pub unix_ms: u64,
    pub bytes: u64,
    pub recovery_key: PublicKey,
    /// A copy in the plain format has neither a dataset nor a position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dataset: Option<DatasetId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    /// Its snapshot lacks a part of the state.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
    #[serde(skip)]
    pub sealed_secret: Vec<u8>,
    /// The digest of the names of all objects.
    #[serde(skip)]
    pub list: Digest,
    /// So many names at the start of the list are the pieces of the index.
    #[serde(skip)]
    pub(crate) index_pieces: u32,
}

/// A head as it is signed and stored. Change nothing here.
#[derive(SchemaRead, SchemaWrite)]
struct StoredHead {
    owner: NodeId,
    name: String,
    component: ComponentName,
    version: String,
    unix_ms: u64,
    bytes: u64,
    recovery_key: PublicKey,
    /// An [`Extension`] may follow the secret.
    sealed_secret: Vec<u8>,
    list: Digest,
    index_pieces: u32,
}

impl Message for StoredHead {
    const KIND: &str = "copy 1";
}

#[derive(SchemaRead, SchemaWrite)]
enum Extension {
    Packed { dataset: DatasetId, position: Position, is_incomplete: bool },
}

impl From<&Head> for Made {
    fn from(head: &Head) -> Self {
        Self { unix_ms: head.unix_ms, stamp: head.dataset.zip(head.position) }
    }
}

impl Head {
    pub fn format(&self) -> Format {
        if self.position.is_some() { Format::Packed } else { Format::Plain }
    }

    pub(crate) fn point(&self) -> Point {
        Point { unix_ms: self.unix_ms, generation: self.position.map_or(0, |position| position.generation) }
    }
}

/// A head whose owner has signed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateCopy {
    pub head: Head,
    pub signed: Signed,
}

impl StateCopy {
    pub(crate) fn sign(head: Head, identity: &KeyPair) -> Self {
        let mut sealed_secret = head.sealed_secret.clone();
        if let Some((dataset, position)) = head.dataset.zip(head.position) {
            let extension = Extension::Packed { dataset, position, is_incomplete: head.is_incomplete };
            sealed_secret.extend(codec::encode(&extension));
        }
        let Head {
            owner, name, component, version, unix_ms, bytes, recovery_key, list, index_pieces, ..
        } = head.clone();
        let stored = StoredHead {
            owner,
            name,
            component,
            version,
            unix_ms,
            bytes,
            recovery_key,
            sealed_secret,
            list,
            index_pieces,
        };
        Self { signed: Signed::by(&stored, &[identity]), head }
    }

    /// Decodes a head. Returns `None` unless its owner has signed it and its names are valid.
    pub fn open(signed: Signed) -> Option<Self> {
        let (stored, signers) = signed.open::<StoredHead>()?;
        if !signers.include(&stored.owner) || !stored.component.is_valid() || !is_label(&stored.name) {
            return None;
        }
        let (sealed_secret, extension) = stored.sealed_secret.split_at_checked(SEALED_BYTES)?;
        let mut head = Head {
            owner: stored.owner,
            name: stored.name,
            component: stored.component,
            version: stored.version,
            unix_ms: stored.unix_ms,
            bytes: stored.bytes,
            recovery_key: stored.recovery_key,
            dataset: None,
            position: None,
            is_incomplete: false,
            sealed_secret: sealed_secret.to_vec(),
            list: stored.list,
            index_pieces: stored.index_pieces,
        };
        if !extension.is_empty() {
            let Extension::Packed { dataset, position, is_incomplete } = codec::decode(extension).ok()?;
            head.dataset = Some(dataset);
            head.position = Some(position);
            head.is_incomplete = is_incomplete;
        }
        Some(Self { head, signed })
    }
}
