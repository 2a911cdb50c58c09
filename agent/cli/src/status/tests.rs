//! Tests single parts of `swell status` on made-up statuses.

use groundswell_api::messages::{BackgroundLimitView, FetchChoiceView};
use groundswell_api::messages::{FetchMethod, SwarmView};
use groundswell_explain::Wording;
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::sample::{add_component, add_trouble, fleet, large_fleet};
use groundswell_explain::model::FleetModel;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::LocalError;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::transfer::egress::EgressReport;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::sample;
use groundswell_terminal::screen::Screen;

use super::components::errors;
use super::header::guarantee;
use super::layout::{ITEMS_SHOWN, Verbosity};
use super::sheet::Sheet;
use super::{live_rollouts, render, swarm};

#[test]
fn budgets_show_the_remainder_or_the_overrun() {
    let budget = EgressReport {
        release: Digest([0xab; 32]),
        permille: 1_050,
        payload_bytes: 2_000_000,
        distinct_bytes: 2_000_000,
        sent_bytes: 2_060_000,
        left_bytes: 40_000,
        beyond_bytes: 0,
        referred: 3,
    };
    let spent = EgressReport { sent_bytes: 2_110_000, left_bytes: 0, beyond_bytes: 10_000, ..budget };
    let rendered =
        swarm::numbers(&SwarmView { egress: vec![budget, spent], ..SwarmView::default() }, Screen::new(true));
    let lines: Vec<&str> = rendered.lines().collect();
    assert_eq!(
        lines,
        [
            "egress  abababab   sent 2.06 MB of 2.00 MB, 1.03 copies   budget 1.05x, 40.0 kB left",
            "egress  abababab   sent 2.11 MB of 2.00 MB, 1.055 copies   budget 1.05x, 10.0 kB beyond it, \
             because nobody else could be asked for them",
        ]
    );
}

#[test]
fn background_limit_is_shown_when_enabled() {
    let describe = |others_send, bytes_per_second| {
        let courtesy = Some(BackgroundLimitView { others_send, bytes_per_second });
        swarm::numbers(&SwarmView { courtesy, ..SwarmView::default() }, Screen::new(true))
    };
    assert_eq!(
        describe(true, Some(209_000)),
        "yields  other programs send   209 kB a second left for transfers\n"
    );
    assert_eq!(
        describe(false, Some(3_900_000)),
        "yields  no other program sends   3.90 MB a second left for transfers\n"
    );
    assert!(describe(false, None).contains("name it with transfer.interface"));
    assert_eq!(swarm::numbers(&SwarmView::default(), Screen::new(true)), "");
}

#[test]
fn fault_tolerance_is_described_for_every_jury_size() {
    let describe = |jurors| guarantee(&Quorum::of(jurors));
    assert_eq!(describe(1), "1 juror: local rollback only, nobody else judges");
    assert_eq!(describe(2), "2 jurors: both needed");
    assert_eq!(describe(3), "3 jurors, 2 must agree: one crash is tolerated, no liar");
    assert_eq!(describe(5), "5 jurors, 4 must agree: one liar or crash is tolerated");
    assert_eq!(describe(12), "12 jurors, 8 must agree: 3 may lie, 4 may be gone");
}

#[test]
fn a_local_error_is_shown_although_the_rollout_is_done() {
    let mut rollout = sample::rollout("py", 1);
    rollout.ending = Some(Ending::Done);
    rollout.local_error = Some(LocalError { what: "disk full".to_owned(), retry_in_ms: Some(20_000) });
    assert_eq!(
        errors(&sample::status(vec![rollout]), Screen::new(true)),
        "error   py 1.1.0 could not be installed here: disk full. It is retried in 20 s.\n"
    );
}

#[test]
fn of_a_hundred_rollouts_those_in_trouble_are_shown() {
    use groundswell_protocol::node::event::Hold;
    let names = || (0..100).map(|number| format!("c{number:02}"));
    let mut status = sample::status(names().map(|name| sample::rollout(&name, 1)).collect());
    status.rollouts[90].hold = Hold::Failures;
    let text = live_rollouts::render(&status, &Wording::sample(), ITEMS_SHOWN, Screen::new(true));
    let lines: Vec<&str> = text.trim().lines().collect();
    assert!(
        lines[0].contains("c90") && lines[ITEMS_SHOWN].starts_with("and 88 more (88 × nothing"),
        "{text}"
    );
}

#[test]
fn builds_that_are_not_shown_are_counted() {
    let RolloutStatus { component, rollout, .. } = sample::rollout("py", 1);
    let choices =
        vec![FetchChoiceView { component, rollout, method: FetchMethod::Chunks, why: String::new() }; 5];
    let lines = swarm::numbers(&SwarmView { choices, ..SwarmView::default() }, Screen::new(true));
    assert!(lines.ends_with("and 2 more: --json shows them\n"), "{lines}");
}

#[test]
fn a_hundred_machines_with_nine_troubles_fit_one_screen() {
    let mut agent = large_fleet();
    agent.node.conflict = true;
    for name in ["a", "b", "c", "d", "e", "f", "g", "h", "db"] {
        add_component(&mut agent, name);
        for machine in 0..20 {
            add_trouble(&mut agent, machine, name, &["db"]);
        }
    }
    let wording = Wording::sample();
    let fleet = FleetModel::new(&agent, &[], &wording);
    let source = Source::of(&fleet.attention[0], &agent).unwrap();
    let last_lines = LastLines::from([(source, vec!["/long".repeat(30) + " redis-server: not found"])]);
    let draw = |verbosity, columns| {
        let mut sheet = Sheet::new(verbosity, Screen::new(true), columns);
        render(&mut sheet, &fleet, &last_lines);
        sheet.finish()
    };

    let piped = draw(Verbosity::Brief, None);
    assert!(piped.lines().count() < 24, "{piped}");
    for words in
        ["\n\n! db is unhealthy", "not found", "first fix db", "APPLICATION", "alarm ", "--all has more"]
    {
        assert!(piped.contains(words), "{words}: {piped}");
    }
    let wrapped = draw(Verbosity::Brief, Some(80));
    let rows: usize = wrapped.lines().map(|line| line.chars().count().div_ceil(80).max(1)).sum();
    assert!(rows < 24 && wrapped.contains("not found"), "{wrapped}");
    let all = draw(Verbosity::All, Some(80));
    assert!(all.contains("! h is unhealthy") && !all.contains("--all has more"), "{all}");
}

#[test]
fn lines_on_this_machine_name_its_environment_if_there_are_several() {
    let mut agent = fleet();
    let copy = serde_json::json!({ "component": "db", "holders": [] });
    let view = serde_json::json!({
        "component": "blog", "state": "empty", "note": "it was removed", "ports": [], "preview_ports": [], "instances": [],
    });
    add_component(&mut agent, "db");
    agent.membership.copies.push(serde_json::from_value(copy).unwrap());
    agent.components.push(serde_json::from_value(view).unwrap());
    for (other, suffix) in [("live", ""), ("staging", " (live)")] {
        agent.node.members[4].enrolment.ring = other.to_owned();
        let mut sheet = Sheet::new(Verbosity::All, Screen::new(true), None);
        render(&mut sheet, &FleetModel::new(&agent, &[], &Wording::sample()), &LastLines::new());
        let text = sheet.finish();
        assert!(text.contains(&format!("copies  db{suffix}: none yet")), "{text}");
        assert!(text.contains(&format!("blog{suffix}: it was removed")), "{text}");
    }
}

#[test]
fn an_older_agent_is_named_with_its_command_in_a_fleet_of_any_size() {
    for mut agent in [fleet(), large_fleet()] {
        agent.node.members[0].agent = Some(AgentVersion::OWN);
        agent.node.members[2].agent = Some(AgentVersion::PREVIOUS);
        let wording = Wording::of(&agent.node);
        let mut sheet = Sheet::new(Verbosity::Brief, Screen::new(true), Some(80));
        render(&mut sheet, &FleetModel::new(&agent, &[], &wording), &LastLines::new());
        let text = sheet.finish();
        let machine = wording.machine(&agent.node.members[2].enrolment.node);
        for words in ["nothing needs attention", "upgrade agent", &format!("on {machine}:"), "install.sh"] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
