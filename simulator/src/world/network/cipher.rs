//! A stand-in for the tunnels' encryption. It hides nothing, and refuses what was changed or is meant for another.
//!
//! In the place of a nonce, each letter carries a [`Postmark`] with the true time, which only the checkers read.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::overlay::Cipher;

use crate::checkers::tunnels::Postmark;
use crate::generator::{digest, mix};
use crate::time::Moment;

/// With the postmark, this makes the 40 bytes of a real nonce and tag.
const TAG_BYTES: usize = 24;

#[derive(Default)]
struct Counter {
    next: Postmark,
    opened: Option<Postmark>,
}

/// Shared by the ciphers of a run.
#[derive(Clone, Default)]
pub(super) struct PostOffice(Arc<Mutex<Counter>>);

impl PostOffice {
    fn counter(&self) -> MutexGuard<'_, Counter> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn cipher(&self, me: NodeId) -> Box<dyn Cipher> {
        Box::new(Envelopes { me, office: self.clone() })
    }

    pub(super) fn set_time(&self, now: Moment) {
        self.counter().next.sealed_at = now;
    }

    /// The postmark of the letter that was opened since the last call.
    pub(super) fn take_opened(&self) -> Option<Postmark> {
        self.counter().opened.take()
    }
}

struct Envelopes {
    me: NodeId,
    office: PostOffice,
}

fn tag(from: &NodeId, to: &NodeId, bytes: &[u8]) -> [u8; TAG_BYTES] {
    let sum = mix(mix(digest(&from.0)) ^ digest(&to.0)) ^ digest(bytes);
    let mut tag = [0; TAG_BYTES];
    tag[..8].copy_from_slice(&sum.to_le_bytes());
    tag
}

impl Cipher for Envelopes {
    fn seal(&mut self, to: &NodeId, plain: &[u8]) -> Option<Vec<u8>> {
        let postmark = &mut self.office.counter().next;
        postmark.serial += 1;
        let mut sealed =
            [plain, &postmark.sealed_at.0.to_le_bytes(), &postmark.serial.to_le_bytes()].concat();
        sealed.extend(tag(&self.me, to, &sealed));
        Some(sealed)
    }

    fn open(&mut self, from: &NodeId, sealed: &[u8]) -> Option<Vec<u8>> {
        let (marked, claimed) = sealed.split_last_chunk::<TAG_BYTES>()?;
        if *claimed != tag(from, &self.me, marked) {
            return None;
        }
        let (dated, serial) = marked.split_last_chunk()?;
        let (plain, micros) = dated.split_last_chunk()?;
        let sealed_at = Moment(u64::from_le_bytes(*micros));
        self.office.counter().opened = Some(Postmark { sealed_at, serial: u64::from_le_bytes(*serial) });
        Some(plain.to_vec())
    }
}
