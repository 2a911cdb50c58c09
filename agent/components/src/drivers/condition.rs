//! The warnings that a driver takes back by itself once their cause is gone, perhaps after a restart of the agent.
//!
//! A component's record stores its warning as text, and released agents write no field for the cause. So a condition is
//! encoded in the warning's first words, and only this file decodes them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// The `undrain` hook has not succeeded since the machine was drained for a reboot.
    StillDrained,
    /// A model's answers are too far from their baseline.
    Drifted,
}

impl Condition {
    /// Returns the words with which the warning begins. They are stored, so they must not change.
    pub(super) fn headline(self) -> &'static str {
        match self {
            Self::StillDrained => "the machine is still drained",
            Self::Drifted => "its answers have drifted",
        }
    }

    /// Returns the condition of a stored warning, or `None` if the warning is about something else.
    pub(super) fn decode(stored: &str) -> Option<Self> {
        [Self::StillDrained, Self::Drifted]
            .into_iter()
            .find(|condition| stored.starts_with(condition.headline()))
    }
}
