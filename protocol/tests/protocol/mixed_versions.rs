//! Fleets in which some agents are older than a release needs.

use std::assert_matches;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::extension::Extension;
use groundswell_protocol::facts::fact::{body_id, sign_body};
use groundswell_protocol::facts::{Ballot, BallotValue, Fact, RolloutId, SignedFact, Statement, VoteState};
use groundswell_protocol::node::event::{Blame, Stage};
use groundswell_protocol::node::status::Signing;
use groundswell_protocol::node::{DocumentName, Event, InputVerdict, Record, Refusal};
use groundswell_protocol::time::{Span, Time};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::codec;

use crate::fleet::fixtures::web;
use crate::fleet::{FIRST, Fleet};

const LATER: AgentVersion = AgentVersion::UNRELEASED;
const LONG: Span = Span::seconds(600);

/// A fleet in which the `old` nodes run the previous release.
fn fleet(count: usize, old: &[usize]) -> Fleet {
    let mut fleet = Fleet::bare(count);
    for node in old {
        fleet.machines[*node].version = AgentVersion::PREVIOUS;
    }
    fleet.install_first();
    fleet.start_all();
    assert!(
        fleet.run_until(LONG, |fleet| fleet.all_can_sign()
            && (0..count).all(|node| runs(fleet, node).is_some()))
    );
    fleet
}

/// A release that needs newer agents and excludes the nodes in `without`.
fn extended(fleet: &Fleet, sequence: u64, version: &str, without: &[usize]) -> Manifest {
    let Statement::Census(census) = &fleet.fixtures.census.statement else { unreachable!() };
    let census_index = |node: &usize| {
        let id = fleet.machines[*node].id;
        census.members.iter().position(|member| member.node == id).expect("a member")
    };
    let left_out: LeftOut = without.iter().map(census_index).collect();
    Manifest { needs_agent: LATER, left_out, ..fleet.fixtures.manifest(sequence, version) }
}

fn runs(fleet: &Fleet, node: usize) -> Option<Digest> {
    fleet.machines[node].runs.get(&web()).copied()
}

fn tree(version: &str) -> Digest {
    Digest::of(version.as_bytes())
}

/// Gossip brings old agents what they cannot read, which must not count against its sender.
fn assert_old_agents_blamed_nobody(fleet: &Fleet, old: &[usize]) {
    let refused = |node: usize, event: &Event| {
        old.contains(&node) && matches!(event, Event::Refused { why, .. } if why.blame() != Blame::Nobody)
    };
    let first = fleet.events.iter().find(|(_, node, event)| refused(*node, event));
    assert!(first.is_none(), "{first:?}");
}

#[test]
fn old_agents_install_plain_releases_and_skip_extended_ones_until_upgraded() {
    let old = [1, 3, 5];
    let mut fleet = fleet(6, &old);
    let plain = fleet.publish(1, 1, "1.0");
    assert!(fleet.run_until(LONG, |fleet| fleet.all_at(plain, Stage::Confirmed)));

    let manifest = extended(&fleet, 2, "2.0", &old);
    let (rollout, fact) = fleet.sign(manifest);
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted);
    let done =
        |fleet: &Fleet| [0, 2, 4].iter().all(|node| fleet.stage(*node, rollout) == Some(Stage::Confirmed));
    assert!(fleet.run_until(LONG, done));
    for node in old {
        assert_eq!((runs(&fleet, node), fleet.stage(node, rollout)), (Some(tree("1.0")), None));
    }
    fleet.advance(Span::seconds(120));
    assert_old_agents_blamed_nobody(&fleet, &old);

    // After an agent upgrade, the excluded nodes catch up.
    for node in old {
        fleet.crash(node);
        fleet.machines[node].version = AgentVersion::OWN;
        fleet.start(node);
    }
    assert!(fleet.run_until(LONG, |fleet| old.iter().all(|node| runs(fleet, *node) == Some(tree("2.0")))));
    // A later plain release reaches all nodes.
    let plain = fleet.publish(5, 3, "3.0");
    assert!(fleet.run_until(LONG, |fleet| fleet.all_at(plain, Stage::Confirmed)));
}

#[test]
fn newer_agents_stop_a_bad_extended_release_without_involving_old_ones() {
    let old = [0, 1, 2];
    let mut fleet = fleet(7, &old);
    (0..7).for_each(|node| fleet.set_unhealthy(node, "2.0", true));
    let manifest = extended(&fleet, 1, "2.0", &old);
    let (rollout, fact) = fleet.sign(manifest);
    assert_eq!(fleet.submit(3, fact), InputVerdict::Accepted);
    let stopped = |fleet: &Fleet| {
        (3..7).all(|node| fleet.rollout(node, rollout).is_some_and(|rollout| rollout.ending.is_some()))
    };
    assert!(fleet.run_until(LONG, stopped));
    fleet.advance(Span::seconds(60));
    assert!((0..7).all(|node| runs(&fleet, node) == Some(tree(FIRST))));
    assert_old_agents_blamed_nobody(&fleet, &old);

    // A stop that old agents never received does not block them.
    let plain = fleet.publish(0, 2, "3.0");
    assert!(fleet.run_until(LONG, |fleet| fleet.all_at(plain, Stage::Confirmed)));
}

#[test]
fn an_old_agent_that_was_not_excluded_is_replaced_like_a_silent_node() {
    let mut fleet = fleet(6, &[2]);
    let manifest = extended(&fleet, 1, "2.0", &[]);
    let (rollout, fact) = fleet.sign(manifest);
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted);
    let done = |fleet: &Fleet| {
        [0, 1, 3, 4, 5].iter().all(|node| fleet.stage(*node, rollout) == Some(Stage::Confirmed))
    };
    assert!(fleet.run_until(LONG, done));
    assert_eq!(runs(&fleet, 2), Some(tree(FIRST)));
}

#[test]
fn sync_alone_completes_an_extended_release_in_a_mixed_fleet() {
    let old = [1, 4];
    let mut fleet = fleet(6, &old);
    fleet.network.gossip = false;
    let manifest = extended(&fleet, 1, "2.0", &old);
    let (rollout, fact) = fleet.sign(manifest);
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted);
    let done =
        |fleet: &Fleet| [0, 2, 3, 5].iter().all(|node| fleet.stage(*node, rollout) == Some(Stage::Confirmed));
    assert!(fleet.run_until(Span::seconds(3_600), done));
    assert_old_agents_blamed_nobody(&fleet, &old);
}

/// Adds extensions to a fact and signs it again with the release key.
fn with_extensions(fleet: &Fleet, fact: &SignedFact, extensions: Vec<Extension>) -> SignedFact {
    let (header, statement) = fact.body.split_at(34);
    let mut body = header.to_vec();
    body[1] = 2;
    body.extend(codec::encode(&(statement.to_vec(), extensions)));
    let signatures = vec![sign_body(&body, &fleet.fixtures.release)];
    SignedFact { body: body.into(), signatures: signatures.into() }
}

#[test]
fn an_unknown_optional_extension_is_ignored() {
    let mut fleet = fleet(4, &[]);
    let (_, plain) = fleet.fixtures.release(1, "2.0");
    let unknown = Extension { number: 999, needs: None, value: vec![1, 2, 3] };
    let signed = with_extensions(&fleet, &plain.signed, vec![unknown]);
    let fact = Fact::read(fleet.fixtures.fleet, signed.clone()).expect("it is understood");
    assert_eq!(fact.needs, AgentVersion::new(0, 2, 0));
    let rollout = RolloutId(fact.id);
    let Statement::Manifest(manifest) = &fact.statement else { unreachable!() };
    fleet.register_release(rollout, manifest);
    assert_eq!(fleet.submit(0, signed), InputVerdict::Accepted);
    assert!(fleet.run_until(LONG, |fleet| fleet.all_at(rollout, Stage::Confirmed)));
}

#[test]
fn an_agent_too_old_for_a_release_reports_it_and_keeps_its_version() {
    let mut fleet = fleet(4, &[]);
    let (_, plain) = fleet.fixtures.release(1, "2.0");
    let needs = AgentVersion::new(9, 1, 0);
    let unknown = Extension { number: 999, needs: Some(needs), value: vec![1, 2, 3] };
    let signed = with_extensions(&fleet, &plain.signed, vec![unknown]);
    assert_eq!(fleet.submit(0, signed.clone()), InputVerdict::Refused(Refusal::NeedsAgent));
    assert_eq!(fleet.submit(0, signed.clone()), InputVerdict::Refused(Refusal::NeedsAgent));
    let named = fleet.status(0).needs_agent;
    let [newer] = named.as_slice() else { panic!("{named:?}") };
    assert_eq!((newer.needs, newer.name.to_string()), (needs, "web 2.0".to_owned()));
    assert_matches!(&newer.name, DocumentName::Release { version, .. } if version == "2.0");
    let needs_agent = |_: usize, event: &Event| matches!(event, Event::NeedsAgent { .. });
    assert_eq!(fleet.count_events(needs_agent), 1, "it is reported once");
    assert!(fleet.status(0).rollouts.is_empty() && runs(&fleet, 0) == Some(tree(FIRST)));

    // A release without an authorised signature is not reported.
    let forged =
        SignedFact { signatures: vec![sign_body(&signed.body, &fleet.fixtures.enrol)].into(), ..signed };
    assert_eq!(fleet.submit(1, forged), InputVerdict::Refused(Refusal::NeedsAgent));
    assert!(fleet.status(1).needs_agent.is_empty());

    // Nor is one superseded by a release that the agent understands.
    let rollout = fleet.publish(0, 2, "3.0");
    assert!(fleet.run_until(LONG, |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    let again = with_extensions(
        &fleet,
        &plain.signed,
        vec![Extension { number: 999, needs: Some(needs), value: Vec::new() }],
    );
    assert_eq!(fleet.submit(1, again), InputVerdict::Refused(Refusal::NeedsAgent));
    assert!(fleet.status(1).needs_agent.is_empty(), "it was superseded");
}

#[test]
fn old_agents_keep_their_policy_when_the_next_needs_newer_agents() {
    let old = [3, 4];
    let mut fleet = fleet(5, &old);
    let fixtures = fleet.fixtures.clone();
    let root = [&fixtures.root];
    let (policy, _) = fixtures.next_policy((&fixtures.policy_fact, &fixtures.policy), &root, |policy| {
        policy.needs_agent = LATER;
    });
    assert_eq!(fleet.submit(0, policy.signed), InputVerdict::Accepted);
    assert!(fleet.run_until(LONG, |fleet| (0..3).all(|node| fleet.status(node).policy == 2)));
    fleet.advance(Span::seconds(120));
    assert!(old.iter().all(|node| fleet.status(*node).policy == 1));

    // A release under that policy inherits its agent requirement.
    let manifest = Manifest { policy: 2, ..extended(&fleet, 1, "2.0", &old) };
    let manifest = Manifest { needs_agent: AgentVersion::FIRST, ..manifest };
    let (rollout, fact) = fleet.sign(manifest);
    assert_eq!(fleet.submit(1, fact), InputVerdict::Accepted);
    let done = |fleet: &Fleet| (0..3).all(|node| fleet.stage(node, rollout) == Some(Stage::Confirmed));
    assert!(fleet.run_until(LONG, done));
    assert_old_agents_blamed_nobody(&fleet, &old);
}

#[test]
fn statements_with_extensions_round_trip() {
    let fleet = Fleet::bare(9);
    let manifest = Arc::new(extended(&fleet, 7, "2.0", &[8, 2]));
    let (_, fact) = fleet.fixtures.sign((*manifest).clone());
    let read = Fact::read(fleet.fixtures.fleet, fact.signed.clone()).expect("its own form");
    assert_eq!((&read.statement, read.needs), (&Statement::Manifest(manifest), LATER));
    assert_eq!(read.statement.body(fleet.fixtures.fleet), fact.signed.body);
    let (_, plain) = fleet.fixtures.release(7, "2.0");
    assert_eq!((plain.needs, plain.signed.body[1]), (AgentVersion::FIRST, 1));

    let limits =
        ReleaseLimits { trial_s: 60, users: vec!["www-data".to_owned()], ..ReleaseLimits::default() };
    let policy = Policy { limits: Some(limits), needs_agent: LATER, ..fleet.fixtures.policy.clone() };
    let statement = Statement::Policy(Arc::new(policy));
    let fact = Fact::sign(fleet.fixtures.fleet, statement.clone(), &[&fleet.fixtures.root]);
    let read = Fact::read(fleet.fixtures.fleet, fact.signed.clone()).expect("its own form");
    assert_eq!((&read.statement, read.needs), (&statement, LATER));
}

#[test]
fn invalid_documents_for_newer_agents_are_refused_without_a_report() {
    let mut fleet = fleet(2, &[]);
    let needs = Some(AgentVersion::new(9, 0, 0));
    let policy = Policy { version: 0, ..fleet.fixtures.policy.clone() };
    let policy =
        Fact::sign(fleet.fixtures.fleet, Statement::Policy(Arc::new(policy)), &[&fleet.fixtures.root]);
    let (_, release) = fleet.fixtures.release(1, "2.0");
    let mut nameless = release.signed.clone();
    nameless.body[34 + 8] = b'/';
    for plain in [policy.signed, nameless] {
        let signed = with_extensions(&fleet, &plain, vec![Extension { number: 7, needs, value: Vec::new() }]);
        assert_eq!(fleet.submit(0, signed), InputVerdict::Refused(Refusal::NeedsAgent));
    }
    assert!(fleet.status(0).needs_agent.is_empty());
}

/// S10 after a disk restore, when only old agents are reachable and they cannot return the node's earlier votes.
#[test]
fn a_restored_node_does_not_vote_on_an_extended_release_until_it_syncs_with_newer_agents() {
    let old = [1, 2, 3, 4];
    let mut fleet = fleet(7, &old);
    let manifest = extended(&fleet, 1, "2.0", &old);
    let (rollout, fact) = fleet.sign(manifest);
    let victim = fleet.rank_order(rollout)[0];
    let others: Vec<usize> = [0, 5, 6].into_iter().filter(|node| *node != victim).collect();
    let record = Record::Fact(fact.clone());
    assert_eq!(fleet.submit(others[0], fact), InputVerdict::Accepted);
    let knows = |fleet: &Fleet| fleet.machines[victim].disk.durable.values().any(|kept| *kept == record);
    assert!(fleet.run_until(LONG, knows));
    let image = fleet.machines[victim].disk.durable.clone();
    let slot = fleet.machines[victim].slot.clone();
    let voted = |fleet: &Fleet, state| {
        let status = fleet.rollout(victim, rollout).expect("it knows the release");
        status.votes.iter().any(|vote| vote.node == fleet.machines[victim].id && vote.state == state)
    };
    assert!(fleet.run_until(LONG, |fleet| voted(fleet, Some(VoteState::Healthy))));

    fleet.crash(victim);
    fleet.machines[victim].disk.durable = image;
    fleet.machines[victim].slot = slot;
    fleet.partition(&[&[], &others]);
    fleet.start(victim);
    assert!(fleet.run_until(LONG, |fleet| fleet.status(victim).signing == Signing::Yes));
    fleet.advance(Span::seconds(30));
    assert!(voted(&fleet, None), "old agents do not hold its vote");
    // A higher term invites a ballot, which could contradict a forgotten one.
    let term = Ballot { rollout, juror: fleet.machines[others[0]].id, say: BallotValue::Term(1) };
    let term = fleet.fixtures.sign_as_node(others[0], Statement::Ballot(term));
    let records = fleet.machines[victim].disk.durable.clone();
    assert_eq!(fleet.submit(victim, term.signed), InputVerdict::Accepted);
    fleet.advance(Span::seconds(5));
    let machine = &fleet.machines[victim];
    let is_own =
        |record: &Record| matches!(record, Record::Fact(fact) if fact.signatures[0].key == machine.id);
    assert!(
        machine.disk.durable.iter().all(|(key, record)| !is_own(record) || records.get(key) == Some(record))
    );
    fleet.partition(&[]);
    assert!(fleet.run_until(LONG, |fleet| voted(fleet, Some(VoteState::Healthy))));
}

fn refused_since(fleet: &Fleet, since: Time) -> usize {
    let refused = |event: &Event| matches!(event, Event::Refused { .. });
    fleet.events.iter().filter(|(at, _, event)| *at >= since && refused(event)).count()
}

/// After a release for later agents is done, older ones still hold the one before as their newest.
#[test]
fn a_mixed_fleet_goes_idle_when_newer_agents_are_a_release_ahead() {
    let old = [1, 3, 5];
    let mut fleet = fleet(6, &old);
    let plain = fleet.publish(1, 1, "1.0");
    assert!(fleet.run_until(LONG, |fleet| fleet.all_at(plain, Stage::Confirmed)));
    let manifest = extended(&fleet, 2, "2.0", &old);
    let (rollout, fact) = fleet.sign(manifest);
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted);
    let done =
        |fleet: &Fleet| [0, 2, 4].iter().all(|node| fleet.stage(*node, rollout) == Some(Stage::Confirmed));
    assert!(fleet.run_until(LONG, done));
    fleet.advance(Span::seconds(120));
    let since = fleet.now;
    fleet.advance(Span::seconds(600));
    assert_eq!(refused_since(&fleet, since), 0, "facts are sent, refused and sent again");
}

#[test]
fn a_superseded_release_is_no_longer_reported_as_needing_a_newer_agent() {
    let mut fleet = fleet(4, &[]);
    let (_, plain) = fleet.fixtures.release(1, "2.0");
    let unknown = Extension { number: 999, needs: Some(AgentVersion::new(9, 1, 0)), value: Vec::new() };
    let signed = with_extensions(&fleet, &plain.signed, vec![unknown]);
    assert_eq!(fleet.submit(0, signed), InputVerdict::Refused(Refusal::NeedsAgent));
    assert_eq!(fleet.status(0).needs_agent.len(), 1);
    let rollout = fleet.publish(0, 2, "3.0");
    assert!(fleet.run_until(LONG, |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    fleet.advance(Span::seconds(120));
    assert!(fleet.status(0).needs_agent.is_empty(), "{:?}", fleet.status(0).needs_agent);
}

/// A release under a policy that this agent cannot read cannot be verified, so it is not recorded. Votes on it must not
/// be mistaken for facts with a missing parent.
#[test]
fn votes_on_a_release_under_a_newer_policy_trigger_no_sync() {
    let mut fleet = fleet(4, &[]);
    let fixtures = fleet.fixtures.clone();
    let needs = AgentVersion::new(9, 1, 0);
    let unknown = || vec![Extension { number: 999, needs: Some(needs), value: Vec::new() }];
    let (policy, _) =
        fixtures.next_policy((&fixtures.policy_fact, &fixtures.policy), &[&fixtures.root], |_| {});
    let mut policy = with_extensions(&fleet, &policy.signed, unknown());
    policy.signatures = vec![sign_body(&policy.body, &fixtures.root)].into();
    assert_eq!(fleet.submit(0, policy), InputVerdict::Refused(Refusal::NeedsAgent));
    let (_, plain) = fixtures.sign(Manifest { policy: 2, ..fixtures.manifest(1, "2.0") });
    let signed = with_extensions(&fleet, &plain.signed, unknown());
    assert_eq!(fleet.submit(0, signed.clone()), InputVerdict::Refused(Refusal::NeedsAgent));
    let rollout = RolloutId(body_id(&signed.body));
    let ballot = Ballot { rollout, juror: fixtures.nodes[1].public(), say: BallotValue::Open(1) };
    let ballot = fixtures.sign_as_node(1, Statement::Ballot(ballot));
    assert_eq!(fleet.submit(0, ballot.signed), InputVerdict::Refused(Refusal::NeedsAgent));
}

/// Operators sign under a policy that all members of the release understand.
#[test]
fn an_abort_under_the_releases_own_policy_reaches_the_old_ones() {
    let old = [3, 4];
    let mut fleet = fleet(5, &old);
    let fixtures = fleet.fixtures.clone();
    let rollout = fleet.publish(0, 1, "1.0");
    fleet.command(0, rollout, Instruction::Promote(5));
    assert!(fleet.run_until(LONG, |fleet| old.iter().any(|node| runs(fleet, *node) == Some(tree("1.0")))));
    let (policy, _) =
        fixtures.next_policy((&fixtures.policy_fact, &fixtures.policy), &[&fixtures.root], |policy| {
            policy.needs_agent = LATER;
        });
    assert_eq!(fleet.submit(0, policy.signed), InputVerdict::Accepted);
    fleet.checker.record_command(rollout, Instruction::Stop);
    let stop = fixtures.command_under(1, &fixtures.operator, rollout, Instruction::Stop);
    assert_eq!(fleet.submit(0, stop), InputVerdict::Accepted);
    let back = |fleet: &Fleet| (0..5).all(|node| runs(fleet, node) == Some(tree(FIRST)));
    // Keep the timeout short: they would eventually revert anyway, once the others' silence counts as failure.
    assert!(fleet.run_until(Span::seconds(20), back), "old agents keep an aborted release");
}

/// Other members could not read such a fact, so sync would never converge.
#[test]
fn a_ballot_may_not_need_a_newer_agent_than_its_release() {
    let mut fleet = fleet(3, &[]);
    let rollout = fleet.publish(1, 1, "1.0");
    assert!(fleet.run_until(LONG, |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    let ballot = Ballot { rollout, juror: fleet.fixtures.nodes[0].public(), say: BallotValue::Term(7) };
    let ballot = fleet.fixtures.sign_as_node(0, Statement::Ballot(ballot));
    let unknown = Extension { number: 999, needs: None, value: vec![1] };
    let mut signed = with_extensions(&fleet, &ballot.signed, vec![unknown]);
    signed.signatures = vec![sign_body(&signed.body, &fleet.fixtures.nodes[0])].into();
    assert_eq!(fleet.submit(2, signed), InputVerdict::Refused(Refusal::OutOfRange));
}

#[test]
fn old_agents_finish_a_rollout_while_newer_agents_move_to_the_next() {
    let old = [1, 2, 3];
    let mut fleet = fleet(6, &old);
    let plain = fleet.publish(1, 1, "1.0");
    assert!(fleet.run_until(LONG, |fleet| fleet.rollout(1, plain).is_some_and(|rollout| rollout.open > 1)));
    let manifest = extended(&fleet, 2, "2.0", &old);
    let (rollout, fact) = fleet.sign(manifest);
    assert_eq!(fleet.submit(0, fact), InputVerdict::Accepted);
    let done = |fleet: &Fleet| {
        old.iter().all(|node| fleet.stage(*node, plain) == Some(Stage::Confirmed))
            && [0, 4, 5].iter().all(|node| fleet.stage(*node, rollout) == Some(Stage::Confirmed))
    };
    assert!(fleet.run_until(LONG, done));
    fleet.advance(Span::seconds(600));
    assert!(old.iter().all(|node| runs(&fleet, *node) == Some(tree("1.0"))));
}
