//! Every button of the page: with a double click, a reload, and a change between the question and the answer.

use groundswell_protocol::node::record::Ending;
use rustix::process::Signal;

use super::visit::Visit;
use crate::support::{Fleet, SLEEPS, until};

const PAGE: &str = "component?name=web";
const DEFINITION: &str = r#"
instances = { min = 1, max = 3 }
tasks.note = ["sh", "-c", "echo >> \"$CACHE_DIRECTORY/notes\""]
"#;

fn release(fleet: &Fleet, version: &str, definition: &str) {
    fleet.release("web", version, &format!("echo >> \"$CACHE_DIRECTORY/starts\"; {SLEEPS}"), definition);
}

fn lines_in(fleet: &Fleet, machine: &str, file: &str) -> usize {
    fleet.read(&format!("{machine}/data/cache/web/{file}")).lines().count()
}

fn button(verb: &str) -> String {
    format!("a[href^='operate?verb={verb}&']")
}

fn times_in_history(fleet: &Fleet, words: &str) -> usize {
    fleet.ok("history @a").matches(words).count()
}

#[test]
#[ignore = "long, and needs Chromium"]
fn an_action_on_a_machine_is_done_once_and_not_after_the_machine_has_gone() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    release(&fleet, "1", DEFINITION);
    let mut visit = Visit::start(&fleet, "@a");
    let machine = "machine?name=b";

    visit.ask(machine, &button("restart"), "");
    visit.inspect("restart");
    visit.confirm_impatiently();
    visit.inspect("done");
    until("a second start", || lines_in(&fleet, "b", "starts") == 2);
    visit.ask(machine, &button("task"), "");
    visit.confirm_impatiently();
    assert_eq!(lines_in(&fleet, "b", "notes"), 1);

    fleet.ok("component stop web --machine b @a");
    visit.ask(machine, &button("start"), "");
    visit.confirm_impatiently();
    until("a third start", || lines_in(&fleet, "b", "starts") == 3);
    visit.ask(machine, &button("scale"), "2");
    visit.confirm_impatiently();
    until("a second instance", || lines_in(&fleet, "b", "starts") == 4);
    visit.ask(machine, &button("clean"), "");
    visit.confirm_impatiently();
    for order in ["a restart", "a start", "2 instances", "the removal of old versions"] {
        assert_eq!(times_in_history(&fleet, &format!("asked for {order}")), 1, "{order}");
    }

    let mut forms = Vec::new();
    for (verb, value) in [("restart", ""), ("task", ""), ("scale", "3"), ("clean", "")] {
        visit.ask(machine, &button(verb), value);
        forms.push(visit.keep_form());
    }
    visit.ask(PAGE, &format!("#heading {}", button("restart")), "");
    forms.push(visit.keep_form());
    fleet.ok("component stop web --machine b @a");
    visit.ask(machine, &button("start"), "");
    forms.push(visit.keep_form());
    fleet.stop("b", Signal::TERM);
    fleet.until_prints("status @a", "b does not answer");
    for form in &forms {
        visit.send_outdated(form);
    }
    assert_eq!(lines_in(&fleet, "a", "starts"), 1);
    assert_eq!(visit.errors, [""; 0]);
}

#[test]
#[ignore = "long, and needs Chromium"]
fn an_action_on_the_fleet_is_signed_once_and_asks_again_after_a_change() {
    let fleet = Fleet::joined(&["a", "b"]);
    let replicas = "replicas = { min = 1, max = 2 }";
    let deploy = |version: &str| {
        fleet.add_script("web", version, SLEEPS, replicas);
        fleet.write_plan();
        fleet.ok(&format!(
            "deploy web-{version} --component web --release-version {version} --plan plan.toml --yes @a"
        ));
    };
    deploy("1");
    deploy("2");
    let mut visit = Visit::start(&fleet, "@a");
    let rollbacks = || times_in_history(&fleet, "rollback to sequence");

    visit.ask(PAGE, &button("rollback"), "");
    let to_the_first = visit.keep_form();
    deploy("3");
    visit.send_outdated(&to_the_first);
    visit.inspect("changed");
    assert_eq!(rollbacks(), 0);
    visit.ask(PAGE, &button("rollback"), "");
    visit.confirm_impatiently();
    fleet.ok("rollout wait web @a");
    assert_eq!(rollbacks(), 1);
    visit.go("history");
    visit.until_text("#entries", "a rollback");
    assert!(!visit.text("main").contains("rollback to sequence"));

    let scale = format!("#heading {}", button("scale"));
    visit.ask(PAGE, &scale, "2");
    visit.confirm_impatiently();
    fleet.until_prints("status @a", "2 of 2  ");
    visit.ask(PAGE, &scale, "1");
    let to_one = visit.keep_form();
    let drains = ["a", "b"].map(|name| {
        visit.ask(&format!("machine?name={name}"), &button("drain"), "");
        visit.keep_form()
    });
    fleet.ok("component scale web --replicas 1 @a");
    fleet.until_prints("status @a", "1 of 1  ");
    visit.send_outdated(&to_one);
    // Only the plan for the machine that has lost its replica has changed.
    let replicas = &fleet.status("a").node.placement.groups[0].replicas;
    let stays = replicas.iter().find(|replica| !replica.is_leaving).expect("one replica");
    visit.send_outdated(&drains[1 - fleet.place_of(&stays.node)]);

    for (page, verb, sign, is_in_force) in [
        ("machine?name=b", "drain", "drained b", true),
        ("machine?name=b", "undrain", "drained b", false),
        ("machine?name=b", "silence", "silence ", true),
        ("", "unsilence", "silence ", false),
    ] {
        visit.ask(page, &button(verb), "");
        visit.confirm_impatiently();
        assert_eq!(fleet.ok("status --all @a").contains(sign), is_in_force, "{verb}");
    }

    fleet.ok("fleet drain b --yes @a");
    fleet.ok("notifications silence --machine b --for 1h @a");
    visit.ask("machine?name=b", &button("undrain"), "");
    let undrain = visit.keep_form();
    visit.ask("", &button("unsilence"), "");
    let unsilence = visit.keep_form();
    fleet.ok("fleet drain --lift b @a");
    fleet.ok("notifications silence --lift --machine b @a");
    visit.send_outdated(&undrain);
    visit.send_outdated(&unsilence);
    assert_eq!(visit.errors, [""; 0]);
}

#[test]
#[ignore = "long, and needs Chromium"]
fn a_command_for_a_rollout_is_signed_once_and_not_after_its_end() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--labels ring=staging");
    fleet.join("b", "--labels ring=production");
    fleet.admit(&["a", "b"]);
    fleet.plan =
        "rings = ['staging', 'production']\napprove = ['production']\nring.staging.soak = '1h'".to_owned();
    fleet.add_script("web", "1", SLEEPS, "");
    fleet.sign_and_publish(&fleet.build("web", "1", "--everywhere"), "");
    let id = fleet.until_rollout("1", |rollout| rollout.tally.good == 1).rollout;
    let page = format!("rollout?id={id}");
    let mut visit = Visit::start(&fleet, "@a");

    let mut forms = Vec::new();
    for order in ["pause", "resume", "approve", "promote", "abort"] {
        if order == "promote" {
            // The promotion must not end the rollout.
            fleet.ok("rollout pause web @a");
        }
        visit.ask(&page, &format!("#{order}"), "");
        forms.push(visit.keep_form());
        let before = times_in_history(&fleet, "from the web page");
        visit.confirm_impatiently();
        let signed = until(order, || {
            Some(times_in_history(&fleet, "from the web page") - before).filter(|new| *new > 0)
        });
        // A promotion waives the soak and opens a wave.
        assert!(signed == 1 || order == "promote", "{order} was signed {signed} times");
    }
    fleet.until_rollout("1", |rollout| rollout.ending == Some(Ending::Stopped));
    for form in &forms {
        visit.send_outdated(form);
    }
    assert_eq!(visit.errors, [""; 0]);
}
