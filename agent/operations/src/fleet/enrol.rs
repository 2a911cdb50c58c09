//! What an operator asks for when enrolling machines, and the entries of the census that follow from it.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::labels::LabelChanges;
use groundswell_release::problem::Problem;

use super::environments::relabel::Relabel;
use super::member_list::members_of;

const DEFAULT_LABEL: &str = "default";

/// What is not asked for stays as it is.
pub struct Enrol {
    pub labels: Vec<LabelChanges>,
    pub name: Option<String>,
    pub elector: bool,
    pub no_elector: bool,
    pub device: bool,
    /// Whether a component with state on one machine may start on these too.
    pub separate_state: bool,
    pub relabel: Relabel,
}

impl Enrol {
    /// Returns a node's new entry for the census.
    pub(super) fn enrolment(&self, node: NodeId, bundle: &FleetBundle) -> Enrolment {
        let before = bundle
            .census()
            .and_then(|census| census.member(&node).and_then(|member| census.enrolment(member)));
        let label = |before: Option<&String>| before.cloned().unwrap_or_else(|| DEFAULT_LABEL.to_owned());
        let before = before.as_ref();
        let mut after = Enrolment {
            node,
            zone: label(before.map(|before| &before.zone)),
            ring: label(before.map(|before| &before.ring)),
            class: label(before.map(|before| &before.class)),
            elector: self.elector || (!self.no_elector && before.is_none_or(|before| before.elector)),
            description: before.map(|before| before.description.clone()).unwrap_or_default(),
        };
        if self.device || self.elector {
            after.set_device(self.device);
        }
        after.description.name = self.name.clone().or(after.description.name);
        for changes in &self.labels {
            changes.apply_to_member(&mut after);
        }
        after
    }

    /// Fails if several members would have the new name. Returns the line that says who gets it.
    pub(super) fn check_name(
        &self,
        named: &[Enrolment],
        bundle: &FleetBundle,
        names: &Admitted,
    ) -> Result<Option<String>, Problem> {
        let (Some(name), Some(machine)) = (&self.name, named.first()) else { return Ok(None) };
        let has_name = |node: &NodeId| names.name(node).is_some_and(|other| other.eq_ignore_ascii_case(name));
        let is_taken =
            members_of(bundle).iter().any(|member| has_name(&member.node) && member.node != machine.node);
        if is_taken || named.len() > 1 {
            let what = format!("cannot use the name {name}");
            let todo = "give each machine a name of its own";
            return Err(Problem::usage(what, "several machines would have it", todo));
        }
        Ok(Some(format!("{} is now called {name}", names.describe(&machine.node))))
    }

    pub(super) fn check_a_voter_stays(&self, bundle: &FleetBundle, next: &Census) -> Result<(), Problem> {
        let had_voter = bundle.census().is_some_and(|census| census.electors().next().is_some());
        if self.device && had_voter && next.electors().next().is_none() {
            return Err(Problem::refused(
                "cannot turn all voters into devices",
                "no machine would be left for devices to check in with, or to judge a release",
                "first make another one always-on: `swell fleet enrol MACHINE --elector`",
            ));
        }
        Ok(())
    }
}
