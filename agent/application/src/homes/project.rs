//! The machines of a Compose project. Its services reach each other only on one machine, so those that have the audience
//! of a service with data stay with that.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;

use super::choice::{Resident, Survey};
use super::{Home, only};

/// Where one service is.
struct Whereabouts<'a> {
    audience: &'a Select,
    placed: BTreeSet<NodeId>,
    /// The machines that have its data, if it has state.
    data: Option<BTreeSet<NodeId>>,
}

impl Whereabouts<'_> {
    /// Returns its machines. Without state, it follows the data of the services beside it, if all of that has left.
    fn machines_among(&self, neighbours: &[&Self]) -> BTreeSet<NodeId> {
        if let Some(data) = &self.data {
            return data.clone();
        }
        let beside =
            neighbours.iter().filter(|other| !other.placed.is_empty() && other.placed == self.placed);
        let data: BTreeSet<NodeId> =
            beside.filter_map(|other| other.data.as_ref()).flatten().copied().collect();
        if data.len() == 1 { data } else { self.placed.clone() }
    }
}

/// The services that are bound, or are new beside one that is.
pub struct ProjectHomes(BTreeMap<ComponentName, BTreeSet<NodeId>>);

impl ProjectHomes {
    /// Takes the services that may have a home, each with whether it was ever bound with state.
    pub fn find<S: Survey>(services: &[(Resident<'_, S>, bool)]) -> Self {
        let mut present = Vec::new();
        for (service, had_state) in services {
            // If the data cannot be located, the service's own release is refused.
            let data = if *had_state { service.survey.locate().ok() } else { None };
            present.push(Whereabouts { audience: service.audience, placed: service.placed(), data });
        }

        let mut bound = BTreeMap::new();
        for ((service, _), own) in services.iter().zip(&present) {
            let neighbours: Vec<_> = present.iter().filter(|other| other.audience == own.audience).collect();
            let mut machines = own.machines_among(&neighbours);
            if machines.is_empty() && service.may_bind() {
                let homes: BTreeSet<NodeId> =
                    neighbours.iter().flat_map(|other| other.machines_among(&neighbours)).collect();
                machines.extend(only(homes));
            }
            if !machines.is_empty() {
                bound.insert(service.component.clone(), machines);
            }
        }
        Self(bound)
    }

    /// Gives a new service with failover a machine, together with the other new ones of its audience.
    pub fn settle_around<S: Survey>(
        &mut self,
        leader: &Resident<'_, S>,
        services: &[(Resident<'_, S>, bool)],
    ) {
        if self.0.contains_key(leader.component) || !leader.may_bind() {
            return;
        }
        let Some(node) = leader.first_owner() else { return };
        for (service, _) in services {
            if service.audience == leader.audience && service.may_bind() {
                self.0.entry(service.component.clone()).or_insert_with(|| BTreeSet::from([node]));
            }
        }
    }

    /// Returns the machines that a service will run on.
    pub fn machines<S: Survey>(&self, service: &Resident<'_, S>) -> BTreeSet<NodeId> {
        self.0.get(service.component).cloned().unwrap_or_else(|| service.members())
    }

    /// `with_data` has the audiences in which the deployment has a service with a named volume.
    pub fn home<S: Survey>(&self, service: &Resident<'_, S>, is_global: bool, with_data: &[&Select]) -> Home {
        if is_global {
            return Home::EachMachine;
        }
        if !self.0.contains_key(service.component) && !belongs_with_data(service, with_data) {
            return Home::AsBefore;
        }
        only(self.machines(service)).map_or(Home::AsBefore, Home::Machine)
    }
}

/// Whether a service that is not deployed now would start without the project's data on a machine that joins.
pub fn is_left_unbound<S: Survey>(service: &Resident<'_, S>, with_data: &[&Select]) -> bool {
    belongs_with_data(service, with_data) && service.runs_unbound()
}

fn belongs_with_data<S: Survey>(service: &Resident<'_, S>, with_data: &[&Select]) -> bool {
    with_data.contains(&service.audience) && service.may_bind()
}
