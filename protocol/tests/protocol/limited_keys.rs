//! A key that is limited to `web` and `base` in staging has no effect on anything else.

use groundswell_protocol::bounds::{AUDIENCES_MAX, COMPONENTS_OF_KEY_MAX, PINS_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{InputVerdict, Refusal};
use groundswell_protocol::trust::bundle::{Bundle, Part};
use groundswell_protocol::trust::command::{Command, Instruction};
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::pin::{Machines, Pin};
use groundswell_protocol::trust::policy::{Policy, Role};
use groundswell_protocol::trust::scope::{KeyLimit, NamedKey, Scope};
use groundswell_protocol::version::AgentVersion;

use crate::fleet::Fleet;
use crate::fleet::fixtures::{key, plan, web};
use crate::fleet::labelled::{MINUTE, named};

const UNSIGNED: InputVerdict = InputVerdict::Refused(Refusal::Unsigned);
const ACCEPTED: InputVerdict = InputVerdict::Accepted;

/// Returns one machine each in staging and production, under a second policy that has the key `ci`.
fn fleet_with(change: impl FnOnce(&mut Policy)) -> Fleet {
    let mut fleet = crate::rings::fleet(2, 1);
    let scope = Scope {
        environments: vec!["qa".to_owned(), "staging".to_owned()],
        applications: vec![web()],
        components: vec![named("base")],
        hosts: Vec::new(),
    };
    let limit = Some(KeyLimit { releases: true, operates: true, pin_block: 0, scope });
    let before = (&fleet.fixtures.policy_fact, &fleet.fixtures.policy);
    let (policy, _) = fleet.fixtures.next_policy(before, &[&fleet.fixtures.root], |policy| {
        policy.named_keys = vec![NamedKey { key: key("ci").public(), name: "ci".to_owned(), limit }];
        change(policy);
    });
    assert_eq!(policy.needs, AgentVersion::new(0, 5, 0));
    assert_eq!(fleet.submit(0, policy.signed), ACCEPTED);
    fleet
}

fn manifest(fleet: &Fleet, component: &str, sequence: u64, rings: &[&str]) -> Manifest {
    let select = Select { rings: rings.iter().map(ToString::to_string).collect(), ..Select::default() };
    Manifest { policy: 2, select, ..fleet.manifest_of(component, sequence, plan()) }
}

fn submit(fleet: &mut Fleet, statement: Statement, keys: &[&KeyPair]) -> InputVerdict {
    fleet.submit(0, Fact::sign(fleet.fixtures.fleet, statement, keys).signed)
}

fn release(fleet: &mut Fleet, manifest: Manifest, keys: &[&KeyPair]) -> (RolloutId, InputVerdict) {
    let (rollout, _) = fleet.sign(manifest.clone());
    (rollout, submit(fleet, Statement::Manifest(manifest.into()), keys))
}

fn command(fleet: &mut Fleet, rollout: RolloutId, instruction: Instruction) -> InputVerdict {
    let command = Command { rollout, policy: 2, instruction, note: String::new() };
    submit(fleet, Statement::Command(command), &[&key("ci")])
}

#[test]
fn it_releases_and_commands_only_within_its_scope() {
    let mut fleet = fleet_with(|_| {});
    let own = manifest(&fleet, "web", 1, &["staging"]);
    let (own, verdict) = release(&mut fleet, own, &[&key("ci")]);
    assert_eq!(verdict, ACCEPTED);
    assert_eq!(command(&mut fleet, own, Instruction::Flow { counter: 1, pause: false }), ACCEPTED);
    assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(0, own) == Some(Stage::Confirmed)));
    assert_eq!(fleet.rollout(0, own).unwrap().signed_by[0].name.as_deref(), Some("ci"));

    for (component, sequence, rings) in [
        ("web", 2, &["production"][..]),
        ("web", 3, &["staging", "production"]),
        ("web", 4, &[]),
        ("web-db", 1, &["staging"]),
    ] {
        let other = manifest(&fleet, component, sequence, rings);
        assert_eq!(release(&mut fleet, other.clone(), &[&key("ci")]).1, UNSIGNED);
        let (other, _) = release(&mut fleet, other, &[&key("release")]);
        assert_eq!(command(&mut fleet, other, Instruction::Stop), UNSIGNED);
    }
}

#[test]
fn it_cannot_confine_a_component_to_its_environment() {
    let mut fleet = fleet_with(|_| {});
    let confining =
        Manifest { confines_to: vec!["staging".to_owned()], ..manifest(&fleet, "web", 1, &["staging"]) };
    assert_eq!(release(&mut fleet, confining, &[&key("ci")]).1, UNSIGNED);
}

#[test]
fn it_counts_towards_a_threshold_only_within_its_scope() {
    let mut fleet = fleet_with(|policy| {
        policy.roles.release = Role::new(vec![key("release").public(), key("second").public()], 2);
    });
    let signers = [&key("ci"), &key("release")];
    let production = manifest(&fleet, "web", 1, &["production"]);
    assert_eq!(release(&mut fleet, production, &signers).1, UNSIGNED);
    let staging = manifest(&fleet, "web", 1, &["staging"]);
    assert_eq!(release(&mut fleet, staging.clone(), &signers[..1]).1, UNSIGNED);
    let (rollout, verdict) = release(&mut fleet, staging, &signers);
    assert_eq!(verdict, ACCEPTED);
    let core = fleet.machines[0].node.as_ref().unwrap();
    assert_eq!(core.check_scopes(rollout, |_, _| Err("root")), Err("root"));
}

#[test]
fn it_gains_nothing_by_naming_the_policy_before_its_limit() {
    let mut fleet = fleet_with(|policy| {
        policy.named_keys[0].key = key("release").public();
        policy.roles.release = Role::new(vec![key("second").public()], 1);
        policy.ended = Some(Vec::new());
    });
    let production = Manifest { policy: 1, ..manifest(&fleet, "web", 1, &["production"]) };
    assert_eq!(
        release(&mut fleet, production, &[&key("release")]).1,
        InputVerdict::Refused(Refusal::StalePolicy)
    );
    let staging = Manifest { policy: 1, ..manifest(&fleet, "web", 1, &["staging"]) };
    let (rollout, _) = release(&mut fleet, staging, &[&key("release")]);
    let core = fleet.machines[0].node.as_ref().unwrap();
    assert_eq!(core.check_scopes(rollout, |_, _| Err("root")), Err("root"));
}

#[test]
fn it_overwrites_no_other_pin_and_gives_no_order_to_the_whole_fleet() {
    let mut fleet = fleet_with(|_| {});
    let own =
        Pin { register: PINS_MAX, policy: 2, ..crate::pins::pin(Machines::Ring("staging".to_owned()), 60) };
    let reason = String::new;
    let kill = Kill {
        register: 0,
        policy: 2,
        counter: 1,
        flag: "a".to_owned(),
        variant: None,
        reason: reason(),
        is_lifted: false,
    };
    let demand = Demand::Drain { node: fleet.fixtures.nodes[1].public() };
    let drain = Directive { register: 0, policy: 2, counter: 1, demand, is_lifted: false, reason: reason() };
    for statement in [
        Statement::Pin(Pin { register: 0, ..own.clone() }.into()),
        Statement::Pin(Pin { machines: Machines::All, ..own.clone() }.into()),
        Statement::Pin(Pin { component: None, ..own.clone() }.into()),
        Statement::Kill(kill.into()),
        Statement::Directive(drain.into()),
    ] {
        assert_eq!(submit(&mut fleet, statement, &[&key("ci")]), UNSIGNED);
    }
    assert_eq!(submit(&mut fleet, Statement::Pin(own.into()), &[&key("ci")]), ACCEPTED);
    assert!(fleet.run_until(MINUTE, |fleet| fleet.status(1).pins.len() == 1));
}

#[test]
fn it_has_no_part_in_a_bundle_that_reaches_further() {
    let mut fleet = fleet_with(|_| {});
    for (component, ring, expected) in
        [("base", "production", UNSIGNED), ("db", "staging", UNSIGNED), ("base", "staging", ACCEPTED)]
    {
        let own = manifest(&fleet, "web", 1, &["staging"]);
        let both = [&own, &manifest(&fleet, component, 1, &[ring])];
        let parts = both.map(|part| Part { component: part.component.clone(), order: part.order });
        let bundle = Some(Bundle { id: Bundle::id_for(Digest::of(b"random"), &both), parts: parts.into() });
        assert_eq!(release(&mut fleet, Manifest { bundle, ..own }, &[&key("ci")]).1, expected);
    }
}

#[test]
fn it_neither_crowds_out_another_environment_nor_uses_up_the_sequences() {
    let mut fleet = fleet_with(|_| {});
    let production = manifest(&fleet, "web", 1, &["production"]);
    let (production, _) = release(&mut fleet, production, &[&key("release")]);
    assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(1, production) == Some(Stage::Confirmed)));
    for sequence in 2..AUDIENCES_MAX as u64 + 3 {
        let mut staging = manifest(&fleet, "web", sequence, &["staging"]);
        staging.select.zones = vec!["z".to_owned(), format!("z{sequence}")];
        let (rollout, _) = release(&mut fleet, staging, &[&key("ci")]);
        fleet.checker.record_command(rollout, Instruction::Promote(2));
        assert_eq!(command(&mut fleet, rollout, Instruction::Promote(2)), ACCEPTED);
    }
    fleet.advance(MINUTE);
    assert!(fleet.rollout(0, production).is_some());

    let last = manifest(&fleet, "web", u64::MAX, &["staging"]);
    let (last, _) = release(&mut fleet, last, &[&key("ci")]);
    assert_eq!(command(&mut fleet, last, Instruction::Promote(2)), UNSIGNED);
}

#[test]
fn an_environments_key_leaves_room_for_the_components_of_others() {
    let mut fleet =
        fleet_with(|policy| policy.named_keys[0].limit.as_mut().unwrap().scope.applications.clear());
    let mut publish = |component: &str, sequence, signer| {
        let manifest = manifest(&fleet, component, sequence, &["staging"]);
        release(&mut fleet, manifest, &[&key(signer)]).1
    };
    for number in 0..COMPONENTS_OF_KEY_MAX {
        assert_eq!(publish(&format!("c{number}"), 1, "ci"), ACCEPTED);
    }
    assert_eq!(publish("more", 1, "ci"), InputVerdict::Refused(Refusal::Full));
    assert_eq!(publish("c0", 2, "ci"), ACCEPTED);
    assert_eq!(publish("more", 1, "release"), ACCEPTED);
}
