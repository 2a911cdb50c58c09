//! Follows random histories of deployments, removals and changes, and checks where variables and secrets end up.

use std::sync::Arc;

use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::placement::{Placement, Replicas};
use groundswell_release::testing::enrolment;
use groundswell_settings::variables::Readers;
use groundswell_settings::variables::plain::Storage;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::*;
use crate::testing::{name, release};
use crate::{Fleet, Release, environment};

const CLASSES: [&str; 3] = ["web", "jobs", "edge"];
const PROCESSES: [(&str, &str); 2] =
    [("shop", "run = ['web']"), ("shop-jobs", "run = ['jobs']\napplication = 'shop'")];

#[derive(Clone, Debug)]
enum Action {
    Set(&'static str, Wanted),
    Deploy { process: (&'static str, &'static str), classes: Vec<String>, required: Vec<String> },
    RemoveWorker,
}

fn action() -> impl Strategy<Value = Action> {
    let text = || "hunter".to_owned();
    let wanted = vec![Wanted::Plain(text()), Wanted::Secret(text()), Wanted::Either(text()), Wanted::Removed];
    let classes = || subsequence(CLASSES.map(String::from).to_vec(), 0..3);
    prop_oneof![
        3 => (select(vec!["A", "B"]), select(wanted)).prop_map(|(name, wanted)| Action::Set(name, wanted)),
        3 => (select(PROCESSES.to_vec()), classes(), classes())
            .prop_map(|(process, classes, required)| Action::Deploy { process, classes, required }),
        1 => Just(Action::RemoveWorker),
    ]
}

/// The shop in production, beside a staging environment.
struct World {
    fleet: Fleet,
    values: Values,
    sequence: u64,
}

impl World {
    fn new() -> Self {
        let labels =
            ["production", "staging"].into_iter().flat_map(|ring| CLASSES.map(|class| (ring, class)));
        let mut machines = Vec::new();
        for (number, (ring, class)) in (1..).zip(labels) {
            machines.push(Enrolment { ring: ring.to_owned(), class: class.to_owned(), ..enrolment(number) });
        }
        Self { fleet: Fleet::new(machines, []), values: Values::new(), sequence: 0 }
    }

    fn release(&mut self, component: &str, audience: &Select, definition: &str) -> Release {
        self.sequence += 1;
        release(component, self.sequence, audience, definition)
    }

    fn plan(&self, goal: Goal<'_>) -> Plan {
        let newest = self.fleet.releases(&name("shop.variables")).first();
        let request = Request {
            application: &name("shop"),
            environment: &environment("production"),
            current: newest
                .map(|release| Current { manifest: &release.manifest, values: self.values.clone() }),
            goal,
            storage: Storage::Sealed,
        };
        plan(&self.fleet, &request)
    }

    fn pursue(&mut self, goal: Goal<'_>) {
        let plan = self.plan(goal);
        assert!(!plan.changes.concat().contains("hunter"));
        for mut step in plan.steps {
            assert_eq!(step.audience.rings, ["production"]);
            assert!(step.kind == StepKind::Change || step.values == self.values);
            let definition = plan.readers.definition(Storage::Sealed);
            let release = self.release("shop.variables", &step.audience, &definition);
            self.fleet.insert(release);
            for value in step.values.values_mut().filter(|value| matches!(value, Value::NewSecret(_))) {
                *value = Value::Sealed;
            }
            self.values = step.values;
        }
    }

    fn act(&mut self, action: Action) {
        let release = match action {
            Action::Set(name, wanted) => {
                let change = Change([(name.to_owned(), wanted)].into());
                return self.pursue(Goal::Change { change: &change, repeats: false });
            }
            Action::RemoveWorker => self.release("shop-jobs", &Select::default(), "removed = 'purge'"),
            Action::Deploy { process, classes, required } => {
                let mut release =
                    self.release(process.0, &Select { classes, ..Select::default() }, process.1);
                if !required.is_empty() {
                    let replicas =
                        Replicas { require: vec![("class".to_owned(), required)], ..Replicas::default() };
                    Arc::make_mut(&mut release.manifest).placement =
                        Some(Arc::new(Placement { replicas, ..Placement::default() }));
                }
                release
            }
        };
        self.pursue(Goal::SendAhead(std::slice::from_ref(&release)));
        self.fleet.insert(release);
        self.pursue(Goal::Withdraw);
    }

    fn check(&self, machine: &Enrolment) {
        let variables = name("shop.variables");
        let releases = self.fleet.releases(&variables);
        let installed = releases.iter().find(|release| release.audience().selects(machine));
        let application = self.fleet.application(&name("shop"), &environment("production"));
        let may_run =
            machine.ring == "production" && application.running().any(|release| fits(release, machine));
        if may_run {
            assert_eq!(installed, releases.first());
        }

        let is_removed =
            application.running().count() == 0 && !self.fleet.releases(&name("shop-jobs")).is_empty();
        if is_removed || self.values.is_empty() {
            return;
        }
        let reads = may_read(&self.fleet, &variables, machine);
        assert!(reads || !may_run, "{machine:?} lacks the values");
        assert!(!reads || may_run, "{machine:?} has the values");
    }
}

fn fits(release: &Release, machine: &Enrolment) -> bool {
    let mut required = release.manifest.placement.iter().flat_map(|placement| &placement.replicas.require);
    release.audience().selects(machine) && required.all(|(_, classes)| classes.contains(&machine.class))
}

proptest! {
    #[test]
    fn values_are_where_the_application_may_run_and_nowhere_else(
        actions in prop::collection::vec(action(), 1..10),
    ) {
        let mut world = World::new();
        for action in actions {
            world.act(action);
            for machine in world.fleet.machines(&Select::default()) {
                world.check(machine);
            }
            let idle = world.plan(Goal::Change { change: &Change::default(), repeats: false });
            prop_assert!(idle.steps.is_empty());
        }
    }
}

#[test]
fn a_machine_that_an_earlier_release_left_behind_gives_up_the_secrets() {
    let mut world = World::new();
    let web = Select { classes: vec!["web".to_owned()], ..Select::default() };
    world.fleet.insert(release("shop.variables", 1, &Select::default(), "kind = 'config'"));
    world.fleet.insert(release("shop", 1, &web, "run = ['web']"));
    world.fleet.insert(release("shop.variables", 2, &web, "kind = 'config'"));
    world.values.insert("A".to_owned(), Value::Sealed);

    let plan = world.plan(Goal::Withdraw);
    assert_eq!(plan.steps[0].audience, environment("production"));
    assert_eq!(plan.readers, Readers::all_of(&web));
}

#[test]
fn a_deployment_seals_values_in_clear_once_it_is_done() {
    let mut world = World::new();
    let production = environment("production");
    let web = Select { classes: vec!["web".to_owned()], ..production.clone() };
    let deployed = world.release("shop", &web, "run = ['web']");
    let variables = world.release("shop.variables", &production, "kind = 'config'");
    world.fleet.insert(variables);
    world.fleet.insert(deployed.clone());
    world.values.insert("A".to_owned(), Value::Plain("hunter".to_owned()));

    assert!(world.plan(Goal::SendAhead(&[deployed])).steps.is_empty());
    let plan = world.plan(Goal::Withdraw);
    assert_eq!(plan.steps[0].audience, production);
    assert_eq!(plan.readers, Readers::all_of(&web));
    world.pursue(Goal::Withdraw);
    assert!(world.plan(Goal::Withdraw).steps.is_empty());
}

#[test]
fn a_secret_stays_one_unless_it_is_made_plain() {
    let mut values = Values::from(["A", "B", "C"].map(|name| (name.to_owned(), Value::Sealed)));
    let mut change = Change::removing(&["C".to_owned()]);
    change.0.insert("A".to_owned(), Wanted::Either("green".to_owned()));
    change.0.insert("B".to_owned(), Wanted::Plain("red".to_owned()));
    assert_eq!(change.apply(&mut values), ["A = (secret)", "B = (plain)", "C is removed"]);
}

#[test]
fn only_a_replaced_secret_or_a_move_is_final() {
    let of = |value: Option<Value>| Values::from_iter(value.map(|value| ("A".to_owned(), value)));
    let is_final = |kind, before, after| {
        Step { kind, audience: Select::default(), values: of(after) }.is_final(&of(before))
    };
    let plain = |text: &str| Some(Value::Plain(text.to_owned()));
    let secret = || Some(Value::NewSecret("new".to_owned()));
    assert!(!is_final(StepKind::Change, plain("1"), plain("2")));
    assert!(!is_final(StepKind::Change, None, secret()));
    assert!(!is_final(StepKind::Change, Some(Value::Sealed), Some(Value::Sealed)));
    assert!(is_final(StepKind::Change, Some(Value::Sealed), secret()));
    assert!(is_final(StepKind::Change, Some(Value::Sealed), None));
    assert!(is_final(StepKind::Move, plain("1"), plain("1")));
}
