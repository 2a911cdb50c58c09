//! Tells the operator what new or relabelled machines get, and what is lost with them or with those that leave.

use std::collections::BTreeSet;

use groundswell_application::{Inheritance, Release};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_settings::certificates::component_of;
use groundswell_units::formatting::truncated_list;

use super::{COMPONENTS_SHOWN, Survey};
use crate::catalog::title_of;
use crate::members::describe_members;

impl Survey {
    /// Returns the notes on these new or changed entries of the census.
    pub(in crate::fleet) fn describe_inheritance(&self, coming: &[Enrolment]) -> Vec<String> {
        let mut notes = self.describe_environments(coming);
        notes.extend(self.describe_missing_certificates(coming));
        notes
    }

    /// Names the hosts that nothing serves once these machines have left.
    pub(in crate::fleet) fn describe_closed_hosts(&self, leaving: &BTreeSet<NodeId>) -> Option<String> {
        let mut hosts = BTreeSet::new();
        for route in self.model.routes() {
            if !route.fronts.is_empty() && route.fronts.is_subset(leaving) {
                hosts.insert(route.host.name);
            }
        }
        if hosts.is_empty() {
            return None;
        }
        let hosts = truncated_list(&Vec::from_iter(hosts), COMPONENTS_SHOWN);
        Some(format!("no other machine is an ingress of {hosts}, so clients get no answer until you add one"))
    }

    /// A new ingress gets the key of a deployed certificate from another one, if there is one.
    fn describe_missing_certificates(&self, coming: &[Enrolment]) -> BTreeSet<String> {
        let gained = self.model.inheritance(coming).gained;
        let mut notes = BTreeSet::new();
        for route in self.model.routes().iter().filter(|route| route.fronts.is_empty()) {
            let name = &route.host.name;
            let certificate = component_of(name);
            if gained.iter().any(|release| *release.component() == certificate) {
                notes
                    .insert(format!("no machine has the certificate of {name}: deploy it again to serve it"));
            }
        }
        notes
    }

    /// A fleet with one environment gets no note.
    fn describe_environments(&self, coming: &[Enrolment]) -> Vec<String> {
        let existing = self.model.environments(&Select::default());
        let entered: BTreeSet<&str> = coming.iter().map(|machine| machine.ring.as_str()).collect();
        if existing.is_empty() || existing.union(&entered).count() < 2 {
            return Vec::new();
        }

        let mut notes = Vec::new();
        for ring in entered {
            let machines: Vec<_> = coming.iter().filter(|machine| machine.ring == ring).cloned().collect();
            let nodes: Vec<_> = machines.iter().map(|machine| machine.node).collect();
            let who = describe_members(&nodes, &self.wording.names.clone().with_names_of(&machines));
            let Inheritance { gained, lost } = self.model.inheritance(&machines);
            let (shared, own): (Vec<&Release>, Vec<&Release>) =
                gained.iter().partition(|release| release.is_open_ended());
            if !shared.is_empty() {
                notes.push(format!(
                    "in the environment {ring}, {who} will inherit what is released for every environment, with its \
                     secrets: {}. `swell fleet confine` shuts out environments that have no machine yet",
                    titles(&shared)
                ));
            }
            if !own.is_empty() {
                notes.push(format!("in the environment {ring}, {who} will get {}", titles(&own)));
            }
            if !lost.is_empty() {
                notes.push(format!("{who} will lose {}", titles(&lost)));
            }
            if !existing.contains(ring) && !self.model.has_release_for(&machines) {
                notes.push(format!(
                    "the environment {ring} starts empty: fill it with `swell deploy --environment {ring}`"
                ));
            }
        }
        notes
    }
}

pub(super) fn titles(releases: &[&Release]) -> String {
    let titles: Vec<String> = releases.iter().map(|release| title_of(&release.manifest)).collect();
    truncated_list(&titles, COMPONENTS_SHOWN)
}
