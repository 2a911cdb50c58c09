//! Keeps a copy of a component's newest snapshot on other members.

#![cfg(target_os = "linux")]

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_api::calls::Caller;
use groundswell_api::calls::message::{PART_MAX, encode_names, fill_batch};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::seal;

use super::member::{Member, TaskLine, with_line};
use super::store::{Source, TransferError, transfer};
use super::{Cipher, CopyError, Head, StateCopy};
use crate::Format;
use crate::snapshots::{Export, Limits, Snapshot, Snapshots};

/// Members that are tried beyond the number wanted.
const SPARE_HOLDERS: usize = 8;

/// The machine whose snapshots are sent.
#[derive(Clone)]
pub struct Owner {
    pub identity: KeyPair,
    pub name: String,
    pub recovery_key: PublicKey,
}

/// A snapshot, and where it is to go.
pub struct Sending {
    pub owner: Owner,
    pub component: ComponentName,
    pub snapshots: Snapshots,
    pub snapshot: Snapshot,
    /// The first `wanted` of them that take it get it.
    pub candidates: Vec<NodeId>,
    pub wanted: usize,
    pub bytes_per_second: Option<u64>,
}

/// How sending has gone.
#[derive(Debug)]
pub struct Sent {
    pub copy: StateCopy,
    pub holders: Vec<NodeId>,
    /// Why fewer have it than were wanted, with the last member that was tried.
    pub failure: Option<(NodeId, TransferError)>,
}

impl Sending {
    pub async fn run(self, caller: &impl Caller) -> Result<Sent, CopyError> {
        with_line(caller, move |line| self.run_on(line)).await?
    }

    fn run_on(&self, line: &TaskLine) -> Result<Sent, CopyError> {
        let outgoing =
            Outgoing::prepare(self.owner.clone(), &self.component, &self.snapshots, &self.snapshot)?;
        let mut throttle = |bytes: usize| {
            if let Some(rate) = self.bytes_per_second {
                line.pause(Duration::from_millis(bytes as u64 * 1_000 / rate.max(1)));
            }
        };

        let mut sent = Sent { copy: outgoing.copy.clone(), holders: Vec::new(), failure: None };
        for node in self.candidates.iter().take(self.wanted + SPARE_HOLDERS).copied() {
            match transfer(&outgoing.copy, &outgoing, &Member { line, node }, &mut throttle) {
                Ok(()) => sent.holders.push(node),
                // An operator may remove this snapshot. The next resumes with the same member.
                Err(error @ TransferError::Source(_)) => {
                    return Ok(Sent { failure: Some((node, error)), ..sent });
                }
                Err(error) => sent.failure = Some((node, error)),
            }
            if sent.holders.len() >= self.wanted {
                sent.failure = None;
                break;
            }
        }
        Ok(sent)
    }
}

/// A snapshot that is ready to be sent.
pub struct Outgoing {
    pub copy: StateCopy,
    /// The names of its objects, beginning with the pieces of the index.
    names: Vec<Digest>,
    /// The digest of the piece behind each name.
    digests: BTreeMap<Digest, Digest>,
    export: Export,
    cipher: Cipher,
}

impl Outgoing {
    /// Names the snapshot's pieces and signs a head for them. Each piece is encrypted only when it is sent.
    pub fn prepare(
        owner: Owner,
        component: &ComponentName,
        snapshots: &Snapshots,
        snapshot: &Snapshot,
    ) -> Result<Self, CopyError> {
        // The secret is the same for each snapshot of the component, so unchanged pieces keep their names.
        let parts: [&[u8]; 3] =
            [&owner.identity.seed(), &owner.recovery_key.0, component.as_str().as_bytes()];
        let secret = Digest::of_parts("groundswell 2026 copy secret", &parts).0;
        Self::with_secret(owner, component, snapshots, snapshot, secret)
    }

    pub fn with_secret(
        owner: Owner,
        component: &ComponentName,
        snapshots: &Snapshots,
        snapshot: &Snapshot,
        secret: [u8; 32],
    ) -> Result<Self, CopyError> {
        let Owner { identity, name, recovery_key } = owner;
        let stamp = snapshot.dataset.zip(snapshot.position);
        // Only its position marks a head as packed.
        let format = if stamp.is_some() { Format::Packed } else { Format::Plain };
        // A snapshot that cannot be packed is sent as it is, which only costs more.
        let _ = snapshots.pack(snapshot.id, &Limits { spares_disk: true, ..Limits::default() });
        let export = snapshots.export(snapshot.id, format)?;

        let cipher = Cipher::new(&secret).for_format(format);

        let digests: BTreeMap<Digest, Digest> =
            export.digests().map(|digest| (cipher.name(&digest), digest)).collect();
        let names: Vec<Digest> =
            export.index.iter().map(|digest| cipher.name(digest)).chain(digests.keys().copied()).collect();
        if size_of_val(&names[..]) > PART_MAX {
            return Err(CopyError::TooManyObjects);
        }

        let (dataset, position) = stamp.unzip();
        let head = Head {
            owner: identity.public(),
            name,
            component: component.clone(),
            version: snapshot.version.clone(),
            unix_ms: snapshot.unix_ms,
            bytes: snapshot.bytes,
            recovery_key,
            dataset,
            position,
            is_incomplete: stamp.is_some() && snapshot.left_out.is_some(),
            sealed_secret: seal(&secret, &recovery_key).ok_or(CopyError::BadRecoveryKey)?,
            list: Digest::of(&encode_names(&names)),
            index_pieces: u32::try_from(export.index.len()).map_err(|_| CopyError::TooManyObjects)?,
        };
        Ok(Self { copy: StateCopy::sign(head, &identity), names, digests, export, cipher })
    }
}

impl Source for Outgoing {
    fn names(&self, _: &StateCopy) -> Result<Vec<Digest>, CopyError> {
        Ok(self.names.clone())
    }

    fn read(&self, _: &StateCopy, names: &[Digest]) -> Result<Vec<u8>, CopyError> {
        let read = |name: &Digest| {
            let digest = self.digests.get(name).ok_or(CopyError::DamagedObject)?;
            self.cipher.encrypt(name, self.export.read(digest).map_err(CopyError::from)?)
        };
        Ok(fill_batch(names, read)?.0)
    }

    fn sort_for_reading(&self, names: &mut [Digest]) {
        names.sort_by_cached_key(|name| {
            self.digests.get(name).map(|digest| self.export.reading_order(digest))
        });
    }
}
