//! The other parts of a bundle that a rollback leaves.

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::PastRelease;
use groundswell_settings::certificates::is_certificate;
use groundswell_terminal::failure::{CliError, Code};

use super::component::Component;
use super::step::Step;
use super::{Fleet, RollbackArgs};
use crate::catalog::is_removal;
use crate::daemon::Daemon;

/// A bundle that the named component leaves, and what its other parts can do.
pub(super) struct LeftBundle<'a> {
    /// The parts that can go back, the last one first.
    pub(super) steps: Vec<Step<'a>>,
    /// Why the others cannot.
    pub(super) staying: Vec<String>,
    /// The other parts are the certificates that were removed with it, which it cannot serve without.
    pub(super) is_inseparable: bool,
    /// The part that was named.
    part: PastRelease,
}

impl<'a> LeftBundle<'a> {
    /// Returns `None` if what `named` leaves is no part of a bundle, or only of one with its own `processes`.
    pub(super) fn of(
        named: &Step<'a>,
        processes: &[ComponentName],
        args: &'a RollbackArgs,
        fleet: &'a Fleet,
        daemon: &Daemon,
    ) -> Result<Option<Self>, CliError> {
        let leaving = named.component.leaving(&named.audience);
        let Some(&part) = leaving.first() else { return Ok(None) };
        let Some(bundle) = &part.manifest.bundle else { return Ok(None) };
        if part.is_rollback() || part.is_same_as(&named.target.manifest) {
            return Ok(None);
        }

        let mut names: Vec<_> = bundle.parts.iter().rev().map(|part| &part.component).collect();
        names.retain(|name| !processes.contains(name));
        let is_inseparable = is_removal(&part.manifest)
            && names.iter().all(|name| **name == named.component.name || is_certificate(name));
        if !is_inseparable {
            // Older code has no use for an older certificate.
            names.retain(|name| **name == named.component.name || !is_certificate(name));
        }
        if names.len() == 1 {
            return Ok(None);
        }

        let mut steps = Vec::new();
        let mut staying = Vec::new();
        for name in names {
            if *name == named.component.name {
                steps.push(named.clone());
                continue;
            }
            let component = match Component::read(name, args, fleet, daemon) {
                Ok(component) => component,
                Err(error) if error.code == Code::NotFound => {
                    staying.push(format!("{name} stays: {}", error.why));
                    continue;
                }
                Err(error) => return Err(error),
            };
            let current = component.leaving(&args.audience.select());
            let Some(sibling) =
                current.iter().find(|release| release.manifest.bundle.as_ref() == Some(bundle))
            else {
                staying.push(format!("{name} stays: another release has replaced its part"));
                continue;
            };
            match component.step_before(sibling) {
                Ok(step) => steps.push(step),
                Err(problem) => staying.push(format!("{name} stays: {}", problem.what)),
            }
        }
        Ok(Some(Self { steps, staying, is_inseparable, part: part.clone() }))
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
