//! The warning that a component's status shows until its next release, restart or restore.
//!
//! A driver takes some warnings back by itself once their cause is gone, perhaps after a restart of the agent. Those have
//! a [`Condition`]. Released agents store a warning as a plain string, so on disk the condition is in its first words. It
//! is decoded once, when the record is read.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Warning {
    text: String,
    condition: Option<Condition>,
}

/// A cause of a warning that may pass by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The `undrain` hook has not succeeded since the machine was drained for a reboot.
    StillDrained,
    /// A model's answers are too far from their baseline.
    Drifted,
}

impl Condition {
    const ALL: [Self; 2] = [Self::StillDrained, Self::Drifted];

    /// Returns the words with which the warning begins. They are stored, so they must not change.
    pub(crate) fn headline(self) -> &'static str {
        match self {
            Self::StillDrained => "the machine is still drained",
            Self::Drifted => "its answers have drifted",
        }
    }
}

impl Warning {
    /// Makes a warning whose text is the condition's headline, directly followed by `details`.
    pub(crate) fn about(condition: Condition, details: &str) -> Self {
        Self { text: format!("{}{details}", condition.headline()), condition: Some(condition) }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn is_about(&self, condition: Condition) -> bool {
        self.condition == Some(condition)
    }
}

impl From<String> for Warning {
    fn from(text: String) -> Self {
        Self { text, condition: None }
    }
}

impl Serialize for Warning {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Warning {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let condition = Condition::ALL.into_iter().find(|condition| text.starts_with(condition.headline()));
        Ok(Self { text, condition })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_stored_as_released_agents_store_it() {
        for (warning, stored) in [
            (Warning::about(Condition::StillDrained, ": exit 1"), "the machine is still drained: exit 1"),
            (Warning::about(Condition::Drifted, " by 0.40"), "its answers have drifted by 0.40"),
            (Warning::from("it was rolled back".to_owned()), "it was rolled back"),
        ] {
            assert_eq!(serde_json::to_value(&warning).unwrap(), stored);
            assert_eq!(serde_json::from_value::<Warning>(stored.into()).unwrap(), warning);
        }
    }
}
