//! The fleet that a plan is checked for: the census of the fleet directory, or a number of machines.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::census::{Enrolment, Labels};
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::manifest::{ComponentKind, Select};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::limits;
use groundswell_release::plan_file::{Fleet, PlanFile, rules};
use groundswell_release::problem::Problem;

use crate::context::Context;

pub struct KnownFleet {
    pub fleet: Fleet,
    /// This is `None` if only the size is known.
    pub bundle: Option<FleetBundle>,
}

impl KnownFleet {
    /// Returns `None` without a fleet directory, or if nobody is enrolled yet. `machines` takes the place of the fleet.
    pub fn find(machines: Option<u32>, context: &Context) -> Result<Option<Self>, Problem> {
        if let Some(members) = machines {
            return Ok(Some(Self { fleet: Fleet::of_size(members), bundle: None }));
        }
        if !context.has_directory() {
            return Ok(None);
        }
        let bundle = context.directory.read_bundle()?;
        let limits = bundle.newest_policy().limits.as_ref();
        let Some(census) = bundle.census() else { return Ok(None) };
        let fleet = Fleet::of(census, &Select::default(), &LeftOut::default(), limits);
        Ok(Some(Self { fleet, bundle: Some(bundle) }))
    }

    /// Checks a plan as `release build` does. Returns warnings.
    pub(super) fn check(&self, file: &PlanFile, now: u64, expires: u64) -> Result<Vec<String>, Problem> {
        let what = format!("cannot use the plan {}", file.path.display());
        let machines = self.fleet.machines();
        let warnings = file.check(&self.fleet, now, expires)?;
        rules::check_controls(&file.plan, &self.fleet, &what)?;
        if let Some(policy) = self.bundle.as_ref().map(FleetBundle::newest_policy) {
            // A plan has no kind, so any that is allowed will do.
            let kind = policy.limits.as_ref().and_then(|limits| limits.kinds.first().copied());
            limits::check_plan(policy, kind.unwrap_or(ComponentKind::Service), &file.plan, machines, &what)?;
        }
        Ok(warnings)
    }

    /// Returns the members, which are made up if only the size is known.
    pub(super) fn members(&self) -> Vec<Enrolment> {
        let made_up = |number: u32| {
            let Labels { zone, ring, class } = Labels::default();
            Enrolment {
                node: PublicKey(Digest::of(&number.to_be_bytes()).0),
                zone,
                ring,
                class,
                elector: true,
                description: Description::default(),
            }
        };
        match self.bundle.as_ref().and_then(FleetBundle::census) {
            Some(census) => census.enrolments(),
            None => (0..self.fleet.machines()).map(made_up).collect(),
        }
    }
}
