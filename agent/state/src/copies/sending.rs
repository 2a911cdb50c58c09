//! Keeps a copy of a component's newest snapshot on other members.

#![cfg(target_os = "linux")]

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::message::{PART_MAX, encode_names};
use groundswell_api::calls::{Caller, CopyView};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::seal;
use groundswell_release::signed::Signed;
use groundswell_storage::blocking;

use super::transfer::{ReadObject, push};
use super::{Cipher, Head, StateCopy};
use crate::snapshots::{Export, Snapshot, SnapshotError, Snapshots};

/// Members that are tried beyond the number wanted.
const SPARE_HOLDERS: usize = 8;

/// The machine whose snapshots are sent.
#[derive(Clone)]
pub struct Owner {
    pub identity: KeyPair,
    pub name: String,
    pub recovery_key: PublicKey,
}

/// A snapshot that is ready to be sent.
pub struct Outgoing {
    pub(super) copy: StateCopy,
    /// The names of its objects, beginning with the pieces of the index.
    names: Vec<Digest>,
    read: ReadObject,
}

impl Outgoing {
    /// Names the snapshot's pieces and signs a head for them. Each piece is encrypted only when it is sent.
    pub async fn new(
        owner: Owner,
        component: ComponentName,
        snapshots: Snapshots,
        snapshot: Snapshot,
    ) -> io::Result<Self> {
        blocking(move || {
            let export = snapshots.export(snapshot.id).map_err(io::Error::other)?;
            Self::from_export(&owner, component, export, snapshot)
        })
        .await
    }

    fn from_export(
        owner: &Owner,
        component: ComponentName,
        export: Export,
        snapshot: Snapshot,
    ) -> io::Result<Self> {
        let Owner { identity, name, recovery_key } = owner.clone();
        // The secret is the same for each snapshot of the component, so unchanged pieces keep their names.
        let secret = Digest::of_parts(
            "groundswell 2026 copy secret",
            &[&identity.seed(), &recovery_key.0, component.as_str().as_bytes()],
        )
        .0;
        let cipher = Cipher::new(&secret);

        let digests: BTreeMap<Digest, Digest> =
            export.digests().map(|digest| (cipher.name(&digest), digest)).collect();
        let names: Vec<Digest> =
            export.index.iter().map(|digest| cipher.name(digest)).chain(digests.keys().copied()).collect();
        if size_of_val(&names[..]) > PART_MAX {
            return Err(io::Error::other("it has more than two million files and chunks"));
        }

        let head = Head {
            owner: identity.public(),
            name,
            component,
            version: snapshot.version,
            unix_ms: snapshot.unix_ms,
            bytes: snapshot.bytes,
            recovery_key,
            sealed_secret: seal(&secret, &recovery_key)
                .ok_or_else(|| io::Error::other("`recovery_key` is not a valid key"))?,
            list: Digest::of(&encode_names(&names)),
            index_pieces: u32::try_from(export.index.len()).map_err(io::Error::other)?,
        };
        let read = move |name: &Digest| {
            let digest = digests.get(name).ok_or(io::ErrorKind::NotFound)?;
            let piece = export.read(digest).map_err(io::Error::other)?;
            cipher.encrypt(name, piece)
        };
        Ok(Self {
            copy: StateCopy { signed: Signed::by(&head, &[&identity]), head },
            names,
            read: Arc::new(read),
        })
    }

    /// Sends it to the first `wanted` candidates that take it.
    pub async fn send(
        &self,
        caller: &impl Caller,
        candidates: &[NodeId],
        wanted: usize,
        bytes_per_second: Option<u64>,
    ) -> CopyView {
        let throttle = |bytes: usize| {
            let milliseconds = bytes_per_second.map_or(0, |rate| bytes as u64 * 1_000 / rate.max(1));
            tokio::time::sleep(Duration::from_millis(milliseconds))
        };

        let mut holders = Vec::new();
        let mut problem = None;
        for candidate in candidates.iter().take(wanted + SPARE_HOLDERS) {
            match push(caller, *candidate, &self.copy, &self.names, &self.read, throttle).await {
                Ok(()) => holders.push(*candidate),
                Err(error) => match error.downcast::<SnapshotError>() {
                    // Switches or an operator may remove this snapshot. The next resumes with the same member.
                    Ok(error) => {
                        problem =
                            Some(format!("its snapshot was removed or damaged before it was sent: {error}"));
                        break;
                    }
                    Err(error) => problem = Some(format!("{} took no copy: {error}", candidate.short())),
                },
            }
            if holders.len() >= wanted {
                problem = None;
                break;
            }
        }

        let Head { component, unix_ms, .. } = self.copy.head.clone();
        CopyView {
            component,
            unix_ms: (!holders.is_empty()).then_some(unix_ms),
            holders,
            is_failing: problem.is_some(),
            problem,
        }
    }
}
