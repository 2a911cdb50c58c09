//! The other parts of a bundle that a rollback leaves.

use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::{CliError, Code};

use super::component::Component;
use super::{Fleet, RollbackArgs, Step};
use crate::daemon::Daemon;

pub(super) struct LeftBundle<'a> {
    /// The parts that can go back, the last one first.
    pub(super) steps: Vec<Step<'a>>,
    /// Why the others cannot.
    pub(super) staying: Vec<String>,
    /// The part that was named.
    part: PastRelease,
}

impl<'a> LeftBundle<'a> {
    /// `None` if what `named` leaves is no part of a bundle.
    pub(super) fn of(
        named: &Step<'a>,
        args: &'a RollbackArgs,
        fleet: &'a Fleet,
        daemon: &Daemon,
    ) -> Result<Option<Self>, CliError> {
        let part = named
            .component
            .leaving(&named.audience)
            .into_iter()
            .next()
            .filter(|one| !one.is_rollback() && !one.is_same_as(&named.target.manifest));
        let Some((part, bundle)) = part.and_then(|one| Some((one, one.manifest.bundle.as_ref()?))) else {
            return Ok(None);
        };
        let mut left = Self { steps: Vec::new(), staying: Vec::new(), part: part.clone() };
        for name in bundle.parts.iter().rev().map(|part| &part.component) {
            if *name == named.component.name {
                left.steps.push(named.clone());
                continue;
            }
            let component = match Component::read(name, args, fleet, daemon) {
                Err(error) if error.code == Code::NotFound => {
                    left.staying.push(format!("{name} stays: {}", error.why));
                    continue;
                }
                read => read?,
            };
            let its_part = component
                .leaving(&args.audience.select())
                .into_iter()
                .find(|one| one.manifest.bundle.as_ref() == Some(bundle));
            match its_part.map(|one| component.step_before(one)) {
                Some(Ok(step)) => left.steps.push(step),
                Some(Err(problem)) => left.staying.push(format!("{name} stays: {}", problem.what)),
                None => left.staying.push(format!("{name} stays: another release has replaced its part")),
            }
        }
        Ok(Some(left))
    }

    /// For a rollback of the named part alone.
    pub(super) fn describe(&self) -> String {
        let name = &self.part.manifest.component;
        let version = &self.part.manifest.version;
        let order: Vec<String> = self.steps.iter().map(Step::to_string).collect();
        let rest = match order.len() {
            1 => self.staying.join("; "),
            _ => format!("with --whole all parts go back, the last one first: to {}", order.join(", then ")),
        };
        let abort = match self.part.completed {
            true => String::new(),
            false => format!(
                "; the bundle is under way, so `swell rollout abort {}` takes all of it back",
                self.part.rollout.0.short()
            ),
        };
        format!("{name} {version} is a part of a bundle, and only {name} goes back; {rest}{abort}")
    }
}
