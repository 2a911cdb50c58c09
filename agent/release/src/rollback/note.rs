//! Writes and reads the note of a rollback's manifest: `rollback to sequence 7: the reason`.
//!
//! This text is a stored format. Signed manifests have no field for the sequence that they go back to, and some that
//! 0.5.0 or earlier made lack `rolls_back` too. So both are decoded from the note, here.

use groundswell_protocol::trust::names::to_note;

const PREFIX: &str = "rollback to sequence ";

/// The decoded note of a rollback.
pub(super) struct RollbackNote<'a> {
    /// The digits of the sequence that it goes back to.
    sequence: &'a str,
    /// What follows them: a colon and the reason, if one was given.
    rest: &'a str,
}

impl<'a> RollbackNote<'a> {
    /// Returns the note of a rollback to `sequence`. `reason` may be empty.
    pub(super) fn encode(sequence: u64, reason: &str) -> String {
        to_note(format!("{PREFIX}{sequence}: {reason}").trim_end_matches([':', ' ']))
    }

    /// Returns `None` for the note of an ordinary release.
    pub(super) fn decode(note: &'a str) -> Option<Self> {
        let text = note.strip_prefix(PREFIX)?;
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let (sequence, rest) = text.split_at(digits);
        Some(Self { sequence, rest })
    }

    pub(super) fn sequence(&self) -> Option<u64> {
        self.sequence.parse().ok()
    }

    pub(super) fn goes_back_to(&self, sequence: u64) -> bool {
        let is_well_formed = self.rest.is_empty() || self.rest.starts_with(':');
        is_well_formed && self.sequence == sequence.to_string()
    }
}

pub fn is_rollback_note(note: &str) -> bool {
    RollbackNote::decode(note).is_some()
}

/// Rewords a release's note for a place beside versions, where the sequence of a rollback would be taken for one.
pub fn without_sequence(note: &str) -> String {
    match RollbackNote::decode(note) {
        Some(rollback) => format!("a rollback{}", rollback.rest),
        None => note.to_owned(),
    }
}
