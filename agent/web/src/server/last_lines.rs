//! Chooses the programs whose last lines a page shows.

use groundswell_explain::Wording;
use groundswell_explain::health::last_lines::Source;
use groundswell_explain::model::FleetModel;

use crate::feed::Snapshot;
use crate::page::{Address, Name};

pub(super) fn sources(address: &Address, snapshot: &Snapshot) -> Vec<Source> {
    let agent = &snapshot.agent;
    let shows_troubles =
        matches!(address.page, Name::Overview | Name::Machine) && !agent.health.troubles.is_empty();
    if !shows_troubles && !matches!(address.page, Name::Component | Name::Rollout) {
        return Vec::new();
    }

    let wording = Wording::of(&agent.node);
    let fleet = FleetModel::new(agent, &snapshot.records, &wording).with_releases(&snapshot.releases);
    if shows_troubles {
        return fleet.attention.iter().filter_map(|item| Source::of(item, agent)).collect();
    }

    if address.page == Name::Rollout {
        return address.rollout(snapshot).map(|id| fleet.sources_of_failure(id)).unwrap_or_default();
    }

    let Some(name) = address.component() else { return Vec::new() };
    let Some(component) = fleet.component(name.as_str()) else { return Vec::new() };
    let environment = component.choose_environment(address.ring.as_deref()).unwrap_or_default();
    let component = fleet.within(component, environment);
    let mut sources = component.sources();
    sources.extend(component.attention.iter().filter_map(|item| Source::of(item, agent)));
    sources.sort();
    sources.dedup();
    sources
}
