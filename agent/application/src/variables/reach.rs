//! The machines that get an application's variables, and those among them that may read its secrets.

use std::collections::BTreeSet;

use groundswell_protocol::bounds::{AUDIENCE_LABELS_MAX, MANIFEST_LIST_MAX};
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::LabelChoice;
use groundswell_settings::variables::{Readers, application_of};

use crate::fleet::{Fleet, environment};
use crate::release::{Release, Stage};

/// Only variables state their readers.
fn has_readers(settings: &ComponentName) -> bool {
    application_of(settings).is_some()
}

/// Whether a machine may be given the keys of the secrets in the component `variables`. While a change is under way, the
/// readers of the release before it count too.
pub(crate) fn may_read(fleet: &Fleet, variables: &ComponentName, machine: &Enrolment) -> bool {
    if !has_readers(variables) {
        return true;
    }
    let environment = environment(&machine.ring);
    for release in fleet.releases(variables) {
        let is_for_machine = release.audience().selects(machine);
        let applies =
            if release.is_removal() { is_for_machine } else { release.audience().overlaps(&environment) };
        if !applies || release.stage == Stage::Abandoned {
            continue;
        }
        if is_for_machine && !release.is_removal() && Readers::of_release(&release.manifest).include(machine)
        {
            return true;
        }
        if release.stage == Stage::Done {
            break;
        }
    }
    false
}

/// Returns the releases of all processes that machines run, are on their way to, or go back to if a rollout is stopped.
pub(super) fn processes<'a>(
    fleet: &'a Fleet,
    name: &ComponentName,
    environment: &Select,
) -> Vec<&'a Release> {
    let application = fleet.application(name, environment);
    let mut releases: Vec<_> = application.running().collect();
    for component in application.processes.keys().copied().chain([name]) {
        releases.extend(fleet.done(component, environment));
    }
    releases.retain(|release| !release.is_removal());
    releases
}

/// Returns the machines whose labels let them run one of these releases.
pub(super) fn readers_of(releases: &[&Release], environment: &Select) -> Readers {
    let mut readers = Readers::default();
    for release in releases {
        let replicas = release.manifest.placement.as_ref().map(|placement| &placement.replicas);
        let mut audience = release.audience().intersection(environment);
        for choice in replicas.iter().flat_map(|replicas| &replicas.require) {
            audience = audience.and_then(|audience| audience.intersection(&audience_of(choice)));
        }
        if let Some(audience) = audience {
            readers.add(&audience, replicas.map(|replicas| replicas.tolerate.clone()));
        }
    }
    readers
}

fn audience_of((key, values): &LabelChoice) -> Select {
    let mut audience = Select::default();
    let list = match key.as_str() {
        "zone" => &mut audience.zones,
        "ring" => &mut audience.rings,
        "class" => &mut audience.classes,
        _ => audience.labels.entry(key.clone()).or_default(),
    };
    list.clone_from(values);
    audience
}

/// Returns the readers before a first deployment. There are none, unless all machines have the same labels: then no
/// deployment could leave one of them out.
pub(super) fn first_readers(fleet: &Fleet, environment: &Select) -> Readers {
    let mut all = fleet.machines(environment).map(machines_like);
    let Some(first) = all.next() else { return Readers::default() };
    if all.all(|other| other == first) { Readers::all_of(&first) } else { Readers::default() }
}

fn machines_like(machine: &Enrolment) -> Select {
    let labels = machine.description.labels.iter();
    Select {
        zones: vec![machine.zone.clone()],
        rings: Vec::new(),
        classes: vec![machine.class.clone()],
        labels: labels.map(|(key, value)| (key.clone(), vec![value.clone()])).collect(),
    }
}

/// Returns the narrowest audience in the environment that covers all these there.
pub(super) fn enclosing(environment: &Select, audiences: &[&Select]) -> Select {
    let mut all = Select {
        zones: union(audiences, |audience| Some(&audience.zones)),
        classes: union(audiences, |audience| Some(&audience.classes)),
        ..environment.clone()
    };
    for key in audiences.iter().flat_map(|audience| audience.labels.keys()) {
        all.labels.insert(key.clone(), union(audiences, |audience| audience.labels.get(key)));
    }
    all.labels.retain(|_, values| !values.is_empty());
    if all.labels.values().map(Vec::len).sum::<usize>() > AUDIENCE_LABELS_MAX {
        all.labels.clear();
    }
    all
}

/// Joins one list of each audience. An empty list stands for all values.
fn union(audiences: &[&Select], list_of: impl Fn(&Select) -> Option<&Vec<String>>) -> Vec<String> {
    let mut values = BTreeSet::new();
    for audience in audiences {
        let Some(list) = list_of(audience).filter(|list| !list.is_empty()) else { return Vec::new() };
        values.extend(list.iter().cloned());
    }
    if values.len() > MANIFEST_LIST_MAX { Vec::new() } else { values.into_iter().collect() }
}
