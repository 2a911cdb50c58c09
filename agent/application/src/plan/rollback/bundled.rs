//! The other parts of a bundle that a rollback leaves.

use std::collections::BTreeSet;

use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::PastRelease;
use groundswell_settings::certificates::is_certificate;

use super::history::{Archive, History, Step};

/// A bundle that the named component leaves, and what its other parts can do.
pub(super) struct LeftBundle {
    /// The parts that can go back, the last one first.
    pub(super) steps: Vec<Step>,
    /// Why the others cannot.
    pub(super) staying: Vec<String>,
    /// The part that was named.
    part: PastRelease,
}

impl LeftBundle {
    /// Returns `None` if what `named` leaves is no part of a bundle, or only of one with its `own_parts`.
    pub(super) fn of(
        history: History<'_>,
        named: &Step,
        own_parts: &BTreeSet<&ComponentName>,
        archive: &Archive,
        scope: &Select,
    ) -> Option<Self> {
        let part = *history.leaving(&named.audience).first()?;
        let bundle = part.manifest.bundle.as_ref()?;
        if part.is_rollback() || part.is_same_as(&named.target.manifest) {
            return None;
        }

        let mut names: Vec<_> = bundle.parts.iter().rev().map(|part| &part.component).collect();
        names.retain(|name| !own_parts.contains(name));
        // Older code has no use for an older certificate.
        names.retain(|name| *name == named.component() || !is_certificate(name));
        if names.len() == 1 {
            return None;
        }

        let mut left = Self { steps: Vec::new(), staying: Vec::new(), part: part.clone() };
        for name in names {
            if name == named.component() {
                left.steps.push(named.clone());
                continue;
            }
            match History::of(name, history.fleet, archive) {
                Ok(sibling) => left.add(name, sibling, scope),
                Err(problem) => left.staying.push(format!("{name} stays: {}", problem.why)),
            }
        }
        Some(left)
    }

    fn add(&mut self, name: &ComponentName, history: History<'_>, scope: &Select) {
        let current = history.leaving(scope);
        let Some(sibling) =
            current.iter().find(|release| release.manifest.bundle == self.part.manifest.bundle)
        else {
            self.staying.push(format!("{name} stays: another release has replaced its part"));
            return;
        };
        match history.step_before(sibling, scope) {
            Ok(step) => self.steps.push(step),
            Err(problem) => self.staying.push(format!("{name} stays: {}", problem.what)),
        }
    }

    /// Returns the warning for a rollback of the named part alone.
    pub(super) fn describe(&self) -> String {
        let name = &self.part.manifest.component;
        let version = &self.part.manifest.version;
        let order: Vec<String> = self.steps.iter().map(Step::to_string).collect();
        let rest = match order.len() {
            1 => self.staying.join("; "),
            _ => {
                format!("with --whole all parts roll back, the last one first: to {}", order.join(", then "))
            }
        };
        let abort = if self.part.completed {
            String::new()
        } else {
            format!(
                "; the bundle is under way, so `swell rollout abort {}` rolls all of it back",
                self.part.rollout.0.short()
            )
        };
        format!("{name} {version} is a part of a bundle, and only {name} rolls back; {rest}{abort}")
    }
}
