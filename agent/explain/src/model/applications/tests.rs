use std::sync::Arc;

use groundswell_api::components::ComponentState;
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::TroubleKind;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_release::rollback::PastRelease;
use groundswell_release::sample;
use groundswell_release::testing::{released, small_fleet};
use serde_json::json;

use super::{Applications, Column};
use crate::Wording;
use crate::health::components::Figure;
use crate::health::sample::{add_component, add_trouble, bound_group, fleet};
use crate::model::FleetModel;
use crate::model::releases::{Releases, routine_rollouts};

/// A shop with all kinds of parts, and a database of a similar name. Only `m4` is in staging.
fn shop() -> (AgentStatus, Releases) {
    use ComponentKind::{Config, Service};
    let main = "run = ['web']\nconfig = ['site']\nhost.live = 'shop.test'\nhost.staging = 'next.test'";
    let components = [
        ("shop", Service, main),
        ("shop-jobs", Service, "run = ['jobs']\napplication = 'shop'"),
        ("shop-db", Service, "run = ['db']\n[state]"),
        ("site", Config, ""),
        ("shop.variables", Config, ""),
        ("shop.test.certificate", Config, ""),
        ("blog.variables", Config, ""),
    ];
    let (keys, bundle) = small_fleet();
    let template = PastRelease::of(released(&bundle, "web", &keys.release).1, &bundle).unwrap().manifest;
    let mut agent = fleet();
    let mut releases = Releases::default();
    agent.node.members[4].enrolment.ring = "staging".to_owned();
    for (sequence, (name, kind, definition)) in (2..).zip(components) {
        add_component(&mut agent, name);
        let mut rollout = sample::rollout(name, sequence);
        rollout.kind = kind;
        rollout.ending = Some(Ending::Done);
        if kind == Config {
            for machine in &mut agent.health.reports {
                machine.components.last_mut().unwrap().traits.downtime = None;
            }
        } else {
            let component = rollout.component.clone();
            let manifest =
                Manifest { component, definition: Some(definition.to_owned()), ..Manifest::clone(&template) };
            releases.insert(rollout.rollout, Some(Arc::new(manifest)));
        }
        agent.node.rollouts.push(rollout);
    }
    for (machine, name, port) in [(0, "shop.test", 443), (4, "next.test", 8443)] {
        let host = json!({ "name": name, "component": "shop", "state": "serving", "instances": 1, "https_port": port });
        agent.health.reports[machine].hosts.push(serde_json::from_value(host).unwrap());
    }
    (agent, releases)
}

fn applications(agent: &AgentStatus, releases: &Releases) -> Applications {
    FleetModel::new(agent, &[], &Wording::sample()).with_releases(releases).applications().clone()
}

#[test]
fn each_application_has_one_row_in_each_environment_with_its_own_address() {
    let (agent, releases) = shop();
    let Applications { rows, unused } = applications(&agent, &releases);
    let names: Vec<_> = rows.iter().map(|row| row.name.as_str()).collect();
    assert_eq!(names, ["shop", "shop", "shop-db", "shop-db", "web", "web"]);
    assert!(rows.iter().all(super::ApplicationRow::is_well));
    assert_eq!(Column::Address.text(&rows[0]), "https://shop.test");
    assert_eq!(Column::Address.text(&rows[1]), "https://next.test:8443");
    let parts: Vec<_> = rows[0].parts().map(|part| part.component.as_str()).collect();
    assert_eq!(parts, ["shop", "shop-jobs", "shop.variables", "site", "shop.test.certificate"]);
    assert!(rows[1].certificates.is_empty() && !rows[2].state.is_empty());
    assert_eq!(unused.iter().map(ToString::to_string).collect::<Vec<_>>(), ["blog.variables"]);

    let without_manifests = applications(&agent, &Releases::default());
    assert_eq!(without_manifests.rows[1].addresses, rows[1].addresses);
}

#[test]
fn a_problem_of_any_part_shows_in_its_environment_alone() {
    for (component, kind, word) in [
        ("shop-jobs", TroubleKind::Unhealthy, "shop-jobs"),
        ("shop.variables", TroubleKind::Unhealthy, "variables"),
        ("shop.test.certificate", TroubleKind::Behind, "certificate"),
        ("site", TroubleKind::Behind, "settings"),
        ("shop", TroubleKind::Task, "schedule"),
        ("shop", TroubleKind::Uncopied, "state"),
    ] {
        let (mut agent, releases) = shop();
        add_trouble(&mut agent, 1, component, &[]);
        agent.health.troubles[0].kind = kind;
        let rows = applications(&agent, &releases).rows;
        assert_eq!(rows[0].problems, [word]);
        assert!(rows[0].environment == "live" && rows[1].is_well());

        let wording = Wording::sample();
        let model = FleetModel::new(&agent, &[], &wording).with_releases(&releases);
        assert_eq!(model.component("shop").unwrap().attention.len(), 1, "{component}");
    }
}

#[test]
fn a_host_that_no_front_reports_is_a_problem() {
    let (mut agent, releases) = shop();
    agent.health.reports[4].hosts.clear();
    let rows = applications(&agent, &releases).rows;
    assert_eq!(
        [Column::Address, Column::Problems].map(|column| column.text(&rows[0])),
        ["https://next.test", "host"]
    );
}

#[test]
fn unused_variables_get_a_row_when_they_fail() {
    let (mut agent, releases) = shop();
    add_trouble(&mut agent, 1, "blog.variables", &[]);
    assert_eq!(applications(&agent, &releases).rows[0].name.as_str(), "blog.variables");
}

#[test]
fn a_narrow_terminal_loses_figures_and_keeps_the_address() {
    let (agent, releases) = shop();
    let rows = applications(&agent, &releases).rows;
    let last = [200, 80, 20].map(|width| Column::fitting(&rows, true, width).pop().unwrap());
    assert_eq!(last, [Column::Chart, Column::Figure(Figure::Requests), Column::Address]);
}

#[test]
fn a_stopped_or_live_change_of_variables_is_not_routine() {
    let (mut agent, _) = shop();
    assert_eq!(routine_rollouts(&agent.node).len(), 3);
    agent.node.rollouts[4].ending = Some(Ending::Stopped);
    agent.node.rollouts[5].ending = None;
    assert_eq!(routine_rollouts(&agent.node).len(), 1);
}

#[test]
fn a_worker_that_is_turned_off_is_named_beside_the_ready_machines() {
    let (mut agent, releases) = shop();
    let ready_in_staging = |agent: &AgentStatus| {
        let rows = applications(agent, &releases).rows;
        let shop = rows.iter().find(|row| row.name.as_str() == "shop" && row.environment == "staging");
        Column::Ready.text(shop.unwrap())
    };
    agent.health.reports[4].components[2].state = ComponentState::Stopped;
    assert_eq!(ready_in_staging(&agent), "1 of 1, shop-jobs stopped");

    agent.health.reports[4].components.remove(2);
    let audience = groundswell_application::environment("staging");
    let group = GroupStatus { audience, fixed: None, scaled_to: Some(0), ..bound_group("shop-jobs", &[]) };
    agent.node.placement.groups.push(group);
    assert_eq!(ready_in_staging(&agent), "1 of 1, shop-jobs scaled to 0");
}

#[test]
fn a_trial_is_no_problem_and_does_not_choose_the_environment() {
    let (mut agent, releases) = shop();
    let chosen = |agent: &AgentStatus| {
        let wording = Wording::sample();
        let model = FleetModel::new(agent, &[], &wording).with_releases(&releases);
        let shop = model.component("shop").unwrap();
        shop.choose_environment(None).unwrap().to_owned()
    };
    let in_staging = &mut agent.health.reports[4].components[1];
    in_staging.health = None;
    in_staging.is_on_trial = true;
    assert_eq!(chosen(&agent), "live");

    agent.health.reports[4].components[1].is_on_trial = false;
    assert_eq!(chosen(&agent), "staging");

    agent.node.rollouts[0] = sample::rollout("shop", 2);
    assert_eq!(chosen(&agent), "live");

    add_trouble(&mut agent, 4, "shop", &[]);
    assert_eq!(chosen(&agent), "staging");
}

#[test]
fn variables_count_only_where_the_application_runs() {
    let (mut agent, releases) = shop();
    for machine in &mut agent.health.reports[1..4] {
        machine.components.retain(|report| !matches!(report.component.as_str(), "shop" | "shop-jobs"));
        for report in &mut machine.components {
            report.version = "1".to_owned();
        }
    }
    let rows = applications(&agent, &releases).rows;
    let shop = rows.iter().find(|row| row.name.as_str() == "shop" && row.environment == "live").unwrap();
    assert_eq!(shop.details()[0].text, "version 2, ready on 1 of 1");
}
