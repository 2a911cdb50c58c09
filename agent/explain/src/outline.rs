//! What an operation is going to do, in the words that every interface shows before anything is signed.

use serde::Serialize;

/// The part of a plan that a person agrees to. Two plans with the same outline need only one consent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Outline {
    /// What happens, in order.
    pub steps: Vec<String>,
    /// The documents and orders that get signed.
    pub signs: Vec<String>,
    /// What serves now and will not for a while.
    pub downtime: Vec<String>,
    /// What may be lost or exposed. The operator has accepted each by name.
    pub risks: Vec<String>,
    pub warnings: Vec<String>,
}

impl Outline {
    pub fn has_downtime(&self) -> bool {
        !self.downtime.is_empty()
    }

    /// Returns it as plain sentences.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = self.steps.clone();
        lines.extend(self.downtime.iter().cloned());
        lines.extend(self.signs.iter().map(|signed| format!("signs: {signed}")));
        lines.extend(self.risks.iter().map(|risk| format!("risk: {risk}")));
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines
    }
}
