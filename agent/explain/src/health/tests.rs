//! What needs attention in a sample fleet, and what is offered for it.

use groundswell_api::causes::Obstacle;
use groundswell_api::components::ComponentState;
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{Change, TroubleKind, Unanswered};
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::facts::{BeaconInstalled, BehindReason, Failure, VoteState, WatchState};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::gates::PartStatus;
use groundswell_protocol::node::status::{BehindStatus, RolloutStatus};
use groundswell_protocol::placement::message::ReplicaState;
use groundswell_protocol::placement::status::{GroupStatus, ReplicaStatus};
use groundswell_protocol::rollout::derived::Stop;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::manifest::{ComponentKind, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::sample;

use super::attention::{Item, find};
use super::components::{Row, coverage, installations, sparkline};
use super::last_lines::{Source, Writer};
use super::operation::{Operation, Verb};
use super::sample::{
    NOW_MS, add_component, add_trouble, bound_group, fail, fleet, large_fleet, report_watch, watched,
};
use crate::Wording;
use crate::model::FleetModel;

fn wording(agent: &AgentStatus) -> Wording {
    Wording { names: Wording::of(&agent.node).names, ..Wording::sample() }
}

fn rows(agent: &AgentStatus) -> Vec<Row> {
    FleetModel::new(agent, &[], &wording(agent)).rows().to_vec()
}

fn attention(agent: &AgentStatus) -> Vec<Item> {
    find(agent, &installations(agent, &[]), &wording(agent))
}

#[test]
fn one_failing_machine_is_restarted_and_many_take_the_last_update_back() {
    let mut agent = fleet();
    assert!(attention(&agent).is_empty() && coverage(&agent).is_none());
    fail(&mut agent, 3);
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert_eq!(item.title, "web is unhealthy on m3");
    assert_eq!(item.last_change().unwrap(), "site switched from 1 to 2, 40 s before");
    assert_eq!(item.remedies[0].command_line(), "swell component restart web --machine m3");
    fail(&mut agent, 1);
    fail(&mut agent, 4);
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert_eq!(
        (item.title.as_str(), item.remedies[0].command_line()),
        ("web is unhealthy on m1, m3, m4", "swell rollback site".to_owned())
    );
    agent.health.troubles[0].why = "it hangs".to_owned();
    assert_eq!(attention(&agent)[0].why, "on m1: it fails");
    // A second rollback would go further back.
    let rollback = agent.health.troubles[0].change.clone();
    agent.health.troubles[0].later_change =
        rollback.map(|change| Change { what: "switched from 2 to 1".to_owned(), ..change });
    assert_eq!(attention(&agent)[0].remedies[0].verb, Verb::Restart);
}

#[test]
fn a_failover_shows_the_reason_of_a_standby_beside_that_of_the_owner() {
    let mut agent = fleet();
    for (index, why) in ["its data is gone", "its copy is too old"].into_iter().enumerate() {
        add_trouble(&mut agent, index + 1, "web", &[]);
        agent.health.troubles[index].kind = TroubleKind::Failover;
        agent.health.troubles[index].why = why.to_owned();
    }
    assert_eq!(attention(&agent)[0].why, "on m1: its data is gone; on m2: its copy is too old");
}

#[test]
fn a_caller_that_fails_with_the_update_of_what_it_uses_takes_that_update_back() {
    let api = ComponentName::new("api").unwrap();
    let update = |unix_ms| {
        let what = "switched from 1 to 2".to_owned();
        Some(Change { component: api.clone(), unix_ms, what, is_switch: true, is_update: true })
    };
    let mut agent = fleet();
    for index in 0..5 {
        fail(&mut agent, index);
        let trouble = &mut agent.health.troubles[index];
        trouble.uses = vec![api.clone()];
        trouble.obstacle = Some(Obstacle::Other);
        // The second machine records its switch only after the first requests have failed.
        trouble.change = if index == 1 { None } else { update(NOW_MS - 62_000) };
        trouble.later_change = if index == 1 { update(NOW_MS - 55_000) } else { None };

        let suggestions = attention(&agent)[0].suggestions();
        assert_eq!(suggestions[0], "swell rollback api", "on {} machines", index + 1);
        assert!(!suggestions.concat().contains("database"), "{suggestions:?}");
    }
    agent.health.troubles = vec![agent.health.troubles[1].clone()];
    assert_eq!(attention(&agent)[0].suggestions()[0], "swell rollback api");
}

#[test]
fn a_watch_needs_attention_only_for_an_alarm_and_only_until_the_next_release() {
    let mut agent = fleet();
    let before = RolloutStatus { ending: Some(Ending::Done), ..sample::rollout("web", 1) };
    agent.node.rollouts = vec![before, watched()];
    assert!(attention(&agent).is_empty());

    // The machine's own word is enough, as in a large fleet.
    add_trouble(&mut agent, 3, "web", &[]);
    agent.health.troubles[0].kind = TroubleKind::Worse;
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert_eq!(item.title, "web 1.2.0 has failed since its rollout on m3");
    assert_eq!(item.suggestions()[0], "swell rollback web");

    agent.node.rollouts.remove(0);
    assert_eq!(attention(&agent)[0].suggestions()[0], "deploy a fix");
    agent.node.rollouts[0].watch = None;
    assert!(attention(&agent).is_empty());
}

#[test]
fn nothing_suggests_starting_a_release_that_a_machine_is_still_comparing() {
    let mut agent = fleet();
    let mut web = watched();
    report_watch(&mut web, 3, VoteState::Failed(Failure::Unknown), WatchState::WentBack);
    agent.node.rollouts = vec![web];
    add_trouble(&mut agent, 3, "web", &[]);
    agent.health.troubles[0].kind = TroubleKind::Behind;
    let suggestions = attention(&agent)[0].suggestions();
    assert!(suggestions[0].starts_with("wait") && !suggestions.concat().contains("start"), "{suggestions:?}");
}

#[test]
fn a_recall_needs_attention_until_the_next_release() {
    let mut agent = fleet();
    let mut web =
        RolloutStatus { ending: Some(Ending::Stopped), is_recalled: true, watch: None, ..watched() };
    for rank in [1, 2] {
        report_watch(&mut web, rank, VoteState::Failed(Failure::Recovered), WatchState::WentBack);
    }
    agent.node.rollouts = vec![web];
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert_eq!(item.title, "web 1.2.0 was rolled back after it was done");
    assert_eq!(item.why, "it did worse than the version before on m1, m2: 9 of 9 requests failed");
    agent.node.rollouts.push(sample::rollout("web", 3));
    assert!(attention(&agent).is_empty());
}

#[test]
fn environments_are_counted_and_mended_apart() {
    let mut agent = fleet();
    agent.node.members[4].enrolment.ring = "staging".to_owned();
    fail(&mut agent, 4);
    assert_eq!(attention(&agent)[0].remedies[0].command_line(), "swell rollback site --environment staging");
    let all = rows(&agent);
    let shown: Vec<_> = all
        .iter()
        .map(|row| (row.environment.as_str(), row.describe_ready(), row.figures.requests))
        .collect();
    assert_eq!(
        shown,
        [("staging", "0 of 1".to_owned(), Some(10_000_000)), ("live", "4 of 4".to_owned(), Some(40_000_000))]
    );
    assert_eq!(sparkline(&all[1].recent), "▁!█");
}

#[test]
fn a_machine_that_does_not_answer_is_never_counted_as_ready() {
    let mut agent = fleet();
    let release = sample::rollout("web", 1);
    let node = agent.health.reports.remove(2).node;
    agent.node.members[2].installed = vec![BeaconInstalled { rollout: release.rollout, healthy: true }];
    agent.node.rollouts.push(release);
    assert_eq!(coverage(&agent).unwrap(), "no report has come from m2");
    agent.health.unanswered.push(Unanswered { node, since_unix_ms: NOW_MS, why: String::new() });
    assert_eq!(rows(&agent)[0].describe_ready(), "4 of 5");
    assert_eq!(attention(&agent)[0].title, "m2 does not answer");
    agent.node.members[2].silent_ms = None;
    assert!(attention(&agent)[0].why.ends_with("it has not been heard since this agent started"));
}

#[test]
fn a_service_that_is_neither_ready_nor_in_trouble_is_not_called_well() {
    let mut agent = fleet();
    agent.health.reports[2].components[0].health = Some(Health::Unknown);
    assert!(attention(&agent).is_empty());
    assert_eq!(coverage(&agent).unwrap(), "web is not ready yet on m2");
    fail(&mut agent, 2);
    assert_eq!(coverage(&agent), None);
}

#[test]
fn a_silence_covers_only_its_machine_and_ends_by_itself() {
    let mut agent = fleet();
    fail(&mut agent, 1);
    fail(&mut agent, 2);
    let node = Some(agent.health.reports[1].node);
    let mut silenced = |until| {
        let demand = Demand::Silence { component: None, node, until };
        let directive =
            Directive { register: 0, policy: 1, counter: 1, demand, is_lifted: false, reason: String::new() };
        agent.node.placement.directives = vec![directive];
        attention(&agent)
            .iter()
            .map(|item| (item.machines.len(), item.silenced_until.is_some()))
            .collect::<Vec<_>>()
    };
    assert_eq!(silenced(NOW_MS / 1000 + 1), [(1, false), (1, true)]);
    assert_eq!(silenced(NOW_MS / 1000), [(2, false)]);
}

#[test]
fn no_text_of_an_operation_becomes_an_option() {
    let task = Operation::new(Verb::Task).of("web").with("--signer=evil").on("--key");
    assert_eq!(task.words(), ["component", "task", "--machine=--key", "--", "web", "--signer=evil"]);
}

#[test]
fn a_conflict_needs_attention_until_the_next_release() {
    let mut agent = fleet();
    let mut twin = sample::rollout("api", 2);
    twin.ending = Some(Ending::Stopped);
    twin.stopped_why = Some(Stop::Conflict.message().to_owned());
    agent.node.rollouts.push(twin);
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert_eq!(item.suggestions(), ["release it again"]);

    agent.node.rollouts.push(sample::rollout("api", 3));
    assert!(attention(&agent).is_empty());
}

#[test]
fn a_machine_of_a_large_fleet_counts_without_a_report_or_a_beacon() {
    let mut agent = large_fleet();
    agent.health.unreported = 1;
    assert_eq!(rows(&agent)[0].describe_ready(), "99 of 100");
    assert_eq!(coverage(&agent).unwrap(), "the figures of 1 of 100 machines have not come yet");
    agent.health.is_uncertain = true;
    assert_eq!(coverage(&agent).unwrap(), "it is not known whether 1 of 100 machines are healthy");
}

#[test]
fn a_status_for_readers_has_no_output_of_jobs_or_backup_hooks() {
    let failure = "it failed; its last output: customer-4711";
    let run = serde_json::json!({ "began": 1, "took_ms": 1, "started_by": "agent", "outcome": "failed", "what": failure });
    let copy = serde_json::json!({ "component": "web", "holders": [], "problem": failure });
    let mut status = fleet();
    status.maintenance.jobs.push(serde_json::from_value(serde_json::json!({ "runs": [run] })).unwrap());
    status.membership.copies.push(serde_json::from_value(copy).unwrap());
    status.remove_output();
    assert!(!format!("{status:?}").contains("customer-4711"));
}

/// Returns each item's component, with that of its cause.
fn causes(agent: &AgentStatus) -> Vec<String> {
    let describe = |item: Item| match item.cause {
        Some(cause) => format!("{} by {cause}", item.component.unwrap()),
        None => item.component.unwrap().to_string(),
    };
    attention(agent).into_iter().map(describe).collect()
}

#[test]
fn a_cause_comes_first_and_components_that_use_each_other_leave_one_to_mend() {
    let mut agent = fleet();
    add_trouble(&mut agent, 1, "web", &["api", "web"]);
    add_trouble(&mut agent, 1, "api", &["db"]);
    add_trouble(&mut agent, 1, "db", &["web"]);
    assert_eq!(causes(&agent), ["db", "api by db", "web by api"]);
    assert_eq!(
        attention(&agent)[2].suggestions(),
        ["first fix api, which it depends on", "swell logs web --machine m1"]
    );

    let wording = wording(&agent);
    assert_eq!(FleetModel::new(&agent, &[], &wording).component("web").unwrap().attention.len(), 3);
}

#[test]
fn a_database_on_other_machines_is_the_cause_only_if_it_is_down_in_that_environment() {
    let mut agent = fleet();
    add_component(&mut agent, "db");
    agent.health.reports[0].components.pop();
    agent.node.members[4].enrolment.ring = "staging".to_owned();
    add_trouble(&mut agent, 0, "web", &["db"]);
    for index in [4, 1, 2] {
        add_trouble(&mut agent, index, "db", &[]);
    }
    assert_eq!(causes(&agent), ["web", "db", "db"]);
    add_trouble(&mut agent, 3, "db", &[]);
    assert_eq!(causes(&agent), ["db", "web by db", "db"]);
}

#[test]
fn a_start_is_advised_after_a_failed_trial_and_not_after_a_refusal() {
    let mut agent = fleet();
    for index in [0, 1] {
        add_trouble(&mut agent, index, "web", &[]);
        agent.health.troubles[index].kind = TroubleKind::Behind;
    }
    agent.health.troubles[1].obstacle = Some(Obstacle::CannotInstall);
    let [failed, refused] = &attention(&agent)[..] else { panic!("two items") };
    assert_eq!(failed.suggestions()[0], "swell component start web --machine m0");
    assert!(refused.remedies.is_empty() && refused.suggestions()[0].contains("agent.toml"));
}

#[test]
fn an_application_has_its_processes_and_an_address() {
    let mut agent = fleet();
    add_component(&mut agent, "web-worker");
    add_component(&mut agent, "web-db");
    let components = &mut agent.health.reports[0].components;
    components[1].traits.application = Some(components[0].component.clone());
    let port = serde_json::json!({ "name": "http", "address": "[::]:8080", "opened_by": "agent" });
    components[0].traits.ports.push(serde_json::from_value(port).unwrap());

    let wording = wording(&agent);
    let model = FleetModel::new(&agent, &[], &wording);
    let order: Vec<_> = model.rows().iter().map(|row| row.component.as_str()).collect();
    assert_eq!(order, ["web", "web-worker", "web-db"]);
    assert_eq!(model.rows()[0].addresses[0].text, "http://m0:8080");
    let processes =
        ["web", "web-main", "web-worker"].map(|name| model.component(name).unwrap().sources().len());
    assert_eq!(processes, [2, 1, 1]);
}

#[test]
fn no_restart_is_advised_for_what_fails_on_every_machine() {
    let mut agent = fleet();
    for index in 0..agent.node.members.len() {
        fail(&mut agent, index);
        agent.health.troubles[index].change = None;
    }
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert!(item.suggestions()[0].contains("what they share"));
    assert_eq!((item.remedies[0].verb, item.offers[0].verb), (Verb::Logs, Verb::Restart));
}

#[test]
fn a_restart_that_was_in_vain_on_one_machine_is_only_offered() {
    let mut agent = fleet();
    fail(&mut agent, 1);
    fail(&mut agent, 2);
    agent.health.troubles[1].obstacle = Some(Obstacle::Other);
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert!(item.suggestions()[0].starts_with("check what it depends on"));
    assert!(item.remedies.iter().all(|remedy| remedy.verb != Verb::Restart));
    assert_eq!(item.offers[0].verb, Verb::Restart);
}

#[test]
fn replicas_are_in_the_environment_that_all_their_machines_share() {
    let mut agent = fleet();
    agent.node.placement.groups.push(GroupStatus { fixed: None, wanted: 5, ..bound_group("web", &[]) });
    let environments =
        |agent: &AgentStatus| -> Vec<String> { rows(agent).into_iter().map(|row| row.environment).collect() };
    assert_eq!(environments(&agent), ["live"]);
    agent.node.members[4].enrolment.ring = "staging".to_owned();
    assert_eq!(environments(&agent), [""]);
}

#[test]
fn a_machine_that_a_narrower_release_has_taken_lacks_no_replica_of_the_wider_one() {
    let mut agent = fleet();
    let machines = [agent.node.members[0].enrolment.node, agent.node.members[1].enrolment.node];
    let narrower = Select { classes: vec!["db".to_owned()], ..Select::default() };
    agent.node.placement.told_by = Some(machines[0]);
    agent
        .node
        .placement
        .groups
        .push(GroupStatus { yields_to: vec![narrower], ..bound_group("db", &machines) });
    assert_eq!(attention(&agent)[0].title, "db lacks 2 of 2 replicas");
    agent.node.members[0].enrolment.class = "db".to_owned();
    assert_eq!(attention(&agent)[0].title, "db lacks 1 of 1 replica");
    agent.node.members[1].enrolment.class = "db".to_owned();
    assert!(attention(&agent).is_empty());
    assert!(rows(&agent).iter().all(|row| row.component.as_str() != "db"));
}

#[test]
fn a_silent_member_with_the_name_of_another_is_taken_for_reinstalled() {
    let mut agent = fleet();
    let node = agent.health.reports.remove(2).node;
    agent.health.unanswered.push(Unanswered { node, since_unix_ms: NOW_MS, why: String::new() });
    agent.node.members[3].enrolment.description.name = Some("m2".to_owned());
    let advice = attention(&agent).remove(0).advice.unwrap();
    assert!(
        advice.contains("reinstalled") && advice.contains(&format!("retire {}", node.short())),
        "{advice}"
    );
}

fn ended(component: &str, sequence: u64, ending: Ending) -> RolloutStatus {
    RolloutStatus { ending: Some(ending), ..sample::rollout(component, sequence) }
}

fn failed_release(component: &str) -> RolloutStatus {
    let mut rollout = ended(component, 2, Ending::Stopped);
    rollout.votes[0].state = Some(VoteState::Failed(Failure::Doubt));
    rollout
}

#[test]
fn the_logs_of_a_machine_that_does_not_answer_are_not_suggested() {
    let suggests_logs = |agent: &AgentStatus| {
        attention(agent).iter().flat_map(|item| &item.remedies).any(|remedy| remedy.verb == Verb::Logs)
    };
    let mut agent = fleet();
    agent.node.rollouts = vec![failed_release("api")];
    assert!(suggests_logs(&agent));

    let node = agent.node.rollouts[0].votes[0].node;
    agent.health.unanswered.push(Unanswered { node, since_unix_ms: NOW_MS, why: String::new() });
    assert!(!suggests_logs(&agent));
}

#[test]
fn a_failed_release_needs_attention_only_while_nothing_takes_its_place() {
    let mut agent = fleet();
    agent.node.rollouts = vec![failed_release("api")];
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert_eq!(item.title, "the first release of api has failed");
    assert_eq!(Source::of(item, &agent).unwrap().writer, Writer::FailedVersion);

    let main = ended("api", 2, Ending::Stopped);
    let mut worker = failed_release("api-worker");
    let component = main.component.clone();
    worker.gates.bundle.push(PartStatus {
        component,
        order: main.order,
        rollout: Some(main.rollout),
        awaited: false,
    });
    for rollouts in [
        vec![failed_release("api"), sample::rollout("api", 3)],
        vec![ended("api", 1, Ending::Done), failed_release("api")],
        vec![ended("api", 1, Ending::Stopped)],
        vec![ended("api", 1, Ending::Done), main, worker],
        vec![failed_release("swell")],
    ] {
        agent.node.rollouts = rollouts;
        assert!(attention(&agent).is_empty(), "{:?}", agent.node.rollouts);
    }
}

#[test]
fn a_rollback_that_machines_cannot_begin_needs_attention() {
    let mut agent = fleet();
    let mut rollout = sample::rollout("web", 3);
    rollout.tally.overdue = 1;
    agent.node.rollouts = vec![rollout.clone()];
    assert!(attention(&agent).is_empty(), "its plan stops an ordinary release");

    agent.rollbacks = vec![rollout.rollout];
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert_eq!(item.title, format!("the rollback of web to {} is late", rollout.version));

    agent.node.rollouts[0].tally.overdue = 0;
    assert!(attention(&agent).is_empty());
}

#[test]
fn no_start_is_advised_for_what_the_agent_keeps_stopped() {
    let mut agent = fleet();
    fail(&mut agent, 1);
    agent.health.troubles[0].kind = TroubleKind::Stopped;
    agent.health.troubles[0].obstacle = Some(Obstacle::CannotRun);
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert!(item.suggestions()[0].contains("deploy it again"));
    assert!(item.remedies.is_empty());
}

#[test]
fn only_a_drain_that_keeps_a_replica_away_is_to_be_lifted() {
    let mut agent = fleet();
    let [home, other] = [3, 4].map(|index| agent.node.members[index].enrolment.node);
    agent.node.placement.groups.push(bound_group("db", &[home]));
    for node in [home, other] {
        let demand = Demand::Drain { node };
        let drain =
            Directive { register: 0, policy: 1, counter: 1, demand, is_lifted: false, reason: String::new() };
        agent.node.placement.directives.push(drain);
    }
    assert_eq!(attention(&agent)[0].remedies, [Operation::new(Verb::Undrain).on("m3")]);
    agent.node.members.remove(3);
    assert!(attention(&agent)[0].remedies.is_empty());
}

#[test]
fn a_database_whose_machine_has_moved_to_staging_is_missing_in_production() {
    let mut agent = fleet();
    let home = &mut agent.node.members[0].enrolment;
    let audience = groundswell_application::environment(&home.ring);
    home.ring = "staging".to_owned();
    let yields_to = vec![groundswell_application::environment("staging")];
    let group = GroupStatus { audience, yields_to, ..bound_group("db", &[home.node]) };
    agent.node.placement.groups.push(group);
    let [item] = &attention(&agent)[..] else { panic!("one item") };
    assert!(item.suggestions()[0].contains("swell fleet enrol"));
}

/// Only `m4` is in staging. It has `web` and has not started it, and reports no trouble.
fn idle_staging() -> AgentStatus {
    let mut agent = fleet();
    agent.started_unix_ms = 0;
    agent.node.rollouts = vec![ended("web", 1, Ending::Done)];
    agent.node.members[4].enrolment.ring = "staging".to_owned();
    agent.health.reports[4].components[0].state = ComponentState::Waiting;
    agent
}

/// Returns the environments in which something is said to be ready nowhere.
fn outages(agent: &AgentStatus) -> Vec<String> {
    let items = attention(agent).into_iter().filter(|item| item.title.ends_with("is ready on no machine"));
    items.map(|item| item.environment).collect()
}

fn starting_replica(agent: &AgentStatus, index: usize) -> GroupStatus {
    let machine = &agent.node.members[index].enrolment;
    let replica = ReplicaStatus {
        node: machine.node,
        seat: Some(0),
        state: ReplicaState::Starting,
        is_leaving: false,
        is_restarting: false,
        is_silent: false,
        usage: None,
    };
    let audience = groundswell_application::environment(&machine.ring);
    GroupStatus { audience, replicas: vec![replica], ..bound_group("web", &[machine.node]) }
}

#[test]
fn a_process_that_is_ready_nowhere_needs_attention_whatever_its_machine_says() {
    let mut agent = idle_staging();
    assert_eq!(outages(&agent), ["staging"]);
    fail(&mut agent, 0);
    assert_eq!(outages(&agent), ["staging"], "another environment's trouble explains nothing");

    agent.health.reports[4].components.clear();
    agent.node.placement.groups = vec![starting_replica(&agent, 4)];
    assert_eq!(outages(&agent), ["staging"]);
}

#[test]
fn a_service_that_is_installed_nowhere_needs_attention_unless_it_is_on_its_way() {
    let mut agent = idle_staging();
    agent.health.reports[4].components.clear();
    let RolloutStatus { component, version, rollout, .. } = sample::rollout("web", 1);
    agent.node.behind.push(BehindStatus {
        node: agent.health.reports[4].node,
        component,
        version,
        rollout,
        reason: BehindReason::UnderWay,
        note: "web.variables".to_owned(),
        retry_in_ms: None,
    });
    assert!(outages(&agent).is_empty());
    assert_eq!(coverage(&agent).unwrap(), "web is not ready yet on m4");

    let mut only_machine = agent.clone();
    only_machine.node.rollouts[0].kind = ComponentKind::AiModel;
    only_machine.node.rollouts[0].select = groundswell_application::environment("staging");
    assert!(attention(&only_machine)[0].why.starts_with("none of its machines has its files"));

    agent.node.behind[0].reason = BehindReason::Waiting;
    assert_eq!(attention(&agent)[0].why, "on m4: it lacks web 1.1.0: it waits for web.variables");
    agent.node.rollouts[0].kind = ComponentKind::Config;
    assert!(outages(&agent).is_empty());
}

#[test]
fn what_is_starting_stopped_unknown_or_told_already_is_no_outage() {
    let excuses: [fn(&mut AgentStatus); 9] = [
        |agent| agent.started_unix_ms = NOW_MS,
        |agent| agent.health.reports[4].started_unix_ms = NOW_MS,
        |agent| agent.health.reports[4].components[0].state = ComponentState::Stopped,
        |agent| agent.health.reports[4].components[0].restarts = 1,
        |agent| {
            agent.health.reports[4].components[0].state = ComponentState::Running;
            agent.health.reports[4].components[0].health = Some(Health::Unknown);
        },
        |agent| agent.node.rollouts.push(sample::rollout("web", 2)),
        |agent| agent.node.rollouts[0].ending = Some(Ending::Stopped),
        |agent| {
            agent.node.placement.groups = vec![starting_replica(agent, 4)];
            agent.health.reports.truncate(4);
        },
        |agent| fail(agent, 4),
    ];
    for (index, excuse) in excuses.into_iter().enumerate() {
        let mut agent = idle_staging();
        excuse(&mut agent);
        assert!(outages(&agent).is_empty(), "{index}");
    }
}

#[test]
fn a_stopped_replica_is_not_called_starting() {
    let mut agent = fleet();
    agent.health.reports[4].components[0].state = ComponentState::Stopped;
    let group = starting_replica(&agent, 4);
    let machines = crate::replicas::describe_reported_machines(&group, &agent.health, &wording(&agent));
    assert_eq!(machines, "m4 (stopped)");
}
