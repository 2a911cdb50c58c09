//! Signs for a node, with its key or from a recording.
//!
//! A recording holds no secret. A replay reuses the recorded signatures in order, each only if it verifies for the
//! message being signed.

use std::collections::VecDeque;

use super::outbox::Outbox;
use super::reader::Reader;
use crate::facts::{Fact, Statement};
use crate::identity::{KeyPair, NodeId, Signature};
use crate::trust::policy::FleetId;

const INVALID_SIGNATURE: Signature = Signature([0; 64]);

pub(super) enum SigningSource {
    Key(KeyPair),
    Recorded {
        node: NodeId,
        /// For the current input; bounded by the size of a recording's block.
        signatures: VecDeque<Signature>,
    },
}

impl SigningSource {
    pub(super) fn recorded(node: NodeId) -> Self {
        Self::Recorded { node, signatures: VecDeque::new() }
    }

    /// Supplies the signatures for the next input. Does nothing with a key.
    pub(super) fn load_signatures(&mut self, recorded_signatures: &[Signature]) {
        if let Self::Recorded { signatures, .. } = self {
            signatures.clear();
            signatures.extend(recorded_signatures);
        }
    }

    pub(super) fn node(&self) -> NodeId {
        match self {
            Self::Key(key) => key.public(),
            Self::Recorded { node, .. } => *node,
        }
    }

    pub(super) fn sign(
        &mut self,
        fleet: FleetId,
        statement: Statement,
        reader: &dyn Reader,
        out: &mut impl Outbox,
    ) -> Fact {
        Fact::sign_as(fleet, statement, self.node(), |message| self.sign_message(message, reader, out))
    }

    pub(super) fn sign_message(
        &mut self,
        message: &[u8],
        reader: &dyn Reader,
        out: &mut impl Outbox,
    ) -> Signature {
        let signature = match self {
            Self::Key(key) => reader.sign(key, message),
            Self::Recorded { node, signatures } => {
                signatures.pop_front().filter(|next| node.verify(message, next)).unwrap_or(INVALID_SIGNATURE)
            }
        };
        out.signed(signature);
        signature
    }
}
