//! One-line descriptions of inputs and effects.

use crate::digest::Digest;
use crate::facts::{Fact, SignedFact, Statement};
use crate::node::input::Via;
use crate::node::{DriverError, Effect, Input, Work};
use crate::wire::frame::Frame;

pub fn describe_input(input: &Input<'_>) -> String {
    match input {
        Input::Wake => "wakes".to_owned(),
        Input::WallClock(seconds) => format!("reads the wall clock: {seconds}"),
        Input::Received { from, via, frame } => {
            let via = match via {
                Via::Gossip => "hears from",
                Via::Direct => "is sent by",
            };
            format!("{via} {}: {}", from.short(), describe_frame(frame))
        }
        Input::LinkUp(node) => format!("is linked with {}", node.short()),
        Input::LinkDown(node) => format!("has lost its link with {}", node.short()),
        Input::Addresses(addresses) => format!("can be reached at {}", addresses.join(", ")),
        Input::Persisted(id) => format!("has written up to {id}"),
        Input::PersistFailed(id) => format!("could not write {id} and what followed"),
        Input::Stored { rollout, outcome } => {
            format!("has fetched for {}: {}", rollout.0.short(), describe_outcome(outcome))
        }
        Input::Staged { rollout, outcome } => {
            format!("has staged {}: {}", rollout.0.short(), describe_outcome(outcome))
        }
        Input::Activated { component, tree, outcome } => {
            format!(
                "has switched {component} to {}: {}",
                describe_tree(tree.as_ref()),
                describe_outcome(outcome)
            )
        }
        Input::Probed { component, tree, report } => {
            let note = &report.note;
            format!("probed {component} at {}: {:?} {note}", tree.short(), report.health)
        }
        Input::Counted { component, traffic, .. } => {
            format!("has counted the requests to {} routes of {component}", traffic.routes.len())
        }
        Input::Restored(component) => format!("an operator restores the data of {component}"),
        Input::WroteNothing { component, .. } => format!("the data of {component} is as before its trial"),
        Input::Upgrading(phase) => format!("its upgrade's phase is {phase:?}"),
        Input::Unneeded(rollout) => format!("{rollout:?} has nothing to do here"),
        Input::Failovers(all) => format!("knows the owners of {} services with failover", all.len()),
        Input::Evict(component) => format!("{component} belongs to the former environment"),
        Input::Retry(component) => format!("an operator has {component} tried again"),
        Input::Checked { rollout, result } => {
            format!("has checked {}: {}", rollout.0.short(), if result.passed { "passed" } else { "failed" })
        }
        Input::Measured { component, measurement, .. } => {
            format!("has measured {} metrics of {component}", measurement.samples.len())
        }
        Input::Submitted(signed) => format!("is handed {}", describe_fact(signed)),
        Input::Migrated { rollout, outcome } => {
            format!("has waited for the migration of {}: {}", rollout.0.short(), describe_outcome(outcome))
        }
        Input::Capacity(capacity) => format!("has {capacity:?}"),
        Input::Usage { component, usage } => format!("{component} uses {usage:?}"),
        Input::Vacate(component) => format!("an operator has the replica of {component} moved"),
        Input::Device(line) => format!("is a device on {line:?}"),
        Input::CheckInFailed => "could not check in".to_owned(),
        Input::CheckInNow => "is to check in".to_owned(),
        Input::Sleeping => "goes to sleep".to_owned(),
        Input::Neighbours(all) => format!("has {} neighbours", all.len()),
        Input::Sightings(all) => format!("has seen {} devices", all.len()),
        Input::Imported(rollout) => format!("has imported {}", rollout.0.short()),
        Input::Busy(who) => format!("is kept busy by {}", who.as_deref().unwrap_or("nothing")),
        Input::TakesAll => "takes any component".to_owned(),
        Input::Platform(name) => format!("is an {name} machine"),
        Input::Leaving => "ends in order".to_owned(),
        Input::TrialsAtOnce(count) => format!("may run {count} trials at once"),
        Input::Switching(component) => format!("{component} is still switching"),
        Input::AgentComponent(component) => format!("{component} is the agent"),
        Input::Guest(labels) => format!("a guest in ring {}", labels.ring),
        Input::Receiving(rollout) => format!("receives bytes of {}", rollout.0.short()),
        Input::PeerRuns { peer, version } => format!("is told that {} runs {version}", peer.short()),
    }
}

/// Detailed enough to tell two effects apart.
pub fn describe_effect(effect: &Effect) -> String {
    match effect {
        Effect::Send { to, frame } => format!("sends {} {}", to.short(), describe_frame(frame)),
        Effect::Broadcast(frame) => format!("gossips {}", describe_frame(frame)),
        Effect::CheckIn(frame) => format!("sends a hub {}", describe_frame(frame)),
        Effect::RunCheck { component, check, .. } => format!("checks {component} with {:?}", check.command),
        Effect::Migrate { component, tree, .. } => format!("has {component} migrated for {}", tree.short()),
        Effect::EndReplica(component) => format!("ends the replica of {component}"),
        Effect::RunUntil { component, until } => format!("lets {component} run until {until:?}"),
        Effect::BroadcastTo { agents, frame } => format!("gossips to {agents}: {}", describe_frame(frame)),
        Effect::Persist { id, record } => {
            let bytes = record.encode();
            format!("writes {id}: {} bytes ({})", bytes.len(), Digest::of(&bytes).short())
        }
        Effect::Forget(key) => format!("forgets the record {}", key.escape_ascii()),
        Effect::Fetch { work, holders } => {
            format!("fetches {} from {} holders", describe_work(work), holders.len())
        }
        Effect::Stage(work) => format!("stages {}", describe_work(work)),
        Effect::Cancel(rollout) => format!("gives up {}", rollout.0.short()),
        Effect::Activate { component, tree } => format!("switches {component} to {}", tree.short()),
        Effect::Revert { component, tree } => {
            format!("switches {component} back to {}", describe_tree(tree.as_ref()))
        }
        Effect::Confirm { component, tree, keep } => {
            format!("confirms {component} at {}, keeping {} others", tree.short(), keep.len())
        }
        Effect::Probe { component, tree, probes } => {
            format!("probes {component} at {} in {} ways", tree.short(), probes.len())
        }
        Effect::Admit(members) => format!("admits {} members", members.len()),
        Effect::Learn { node, addresses } => {
            format!("learns that {} is at {}", node.short(), addresses.join(", "))
        }
        Effect::Report(event) => format!("reports {event:?}"),
    }
}

fn describe_work(work: &Work) -> String {
    format!("{} for {}", work.tree.short(), work.rollout.0.short())
}

fn describe_tree(tree: Option<&Digest>) -> String {
    tree.map_or("nothing".to_owned(), Digest::short)
}

fn describe_outcome(outcome: &Result<(), DriverError>) -> &str {
    outcome.as_ref().map_or_else(DriverError::words, |()| "done")
}

fn describe_frame(bytes: &[u8]) -> String {
    let what = match Frame::decode(bytes) {
        Ok(Frame::Gossip(signed)) => describe_fact(&signed),
        Ok(Frame::Digest { equal: true, .. }) => "an equal digest".to_owned(),
        Ok(Frame::Digest { digest, .. }) => format!("the digest {}", digest.short()),
        Ok(Frame::Summary { entries, .. }) => format!("a summary of {}", entries.len()),
        Ok(Frame::Missed { ranks, seats, .. }) => {
            format!("a request for news of {} jurors and {} members", seats.count_ones(), ranks.len())
        }
        Ok(Frame::Want { keys }) => format!("a request for {} facts", keys.len()),
        Ok(Frame::Facts { facts, .. }) => format!("{} facts", facts.len()),
        Ok(Frame::PackedFacts { rollout, .. }) => format!("packed facts of {}", rollout.0.short()),
        Ok(Frame::FactsOffer { rollout, .. }) => format!("an offer of facts of {}", rollout.0.short()),
        Ok(Frame::FactsRequest { rollout, .. }) => format!("a request for facts of {}", rollout.0.short()),
        Ok(Frame::LeaseRequest { round, claim: Some(_) }) => format!("a request for lease {round}"),
        Ok(Frame::LeaseRequest { round, claim: None }) => {
            format!("the release of lease {}", round.saturating_sub(1))
        }
        Ok(Frame::LeaseAnswer { round, answer }) => format!("the answer on lease {round}: {answer:?}"),
        Ok(Frame::NewsRequest { rollout, .. }) => format!("a request for news of {}", rollout.0.short()),
        Ok(Frame::News(news)) => format!("news of {}", news.rollout.0.short()),
        Ok(Frame::VotesHeld { rollout, .. }) => format!("the votes held for {}", rollout.0.short()),
        Ok(Frame::Offer { entries }) => format!("an offer of {} documents", entries.len()),
        Ok(Frame::DocumentRequest { .. }) => "a request for an offered document".to_owned(),
        Ok(Frame::Patch { patch, .. }) => format!("a patch of about {} bytes", patch.bytes()),
        Ok(Frame::Published { rollout }) => format!("word of having published {}", rollout.0.short()),
        Ok(Frame::PublisherRequest { rollout }) => {
            format!("a request for the publisher of {}", rollout.0.short())
        }
        Ok(Frame::Publishers { rollout, .. }) => format!("the publishers of {}", rollout.0.short()),
        Ok(Frame::FirstLeaseRequest { round, .. }) => format!("the first request for lease {round}"),
        Ok(Frame::LeasePending { round, .. }) => format!("word that lease {round} waits for a roll call"),
        Ok(Frame::RollCall) => "a roll call".to_owned(),
        Ok(Frame::AdoptionsRequest) => "a question about adopted censuses".to_owned(),
        Ok(Frame::Adoptions(_)) => "word of adopted censuses".to_owned(),
        Ok(Frame::Present { is_on_trial: true }) => "word of being on trial".to_owned(),
        Ok(Frame::Present { is_on_trial: false }) => "word of being present".to_owned(),
        Ok(Frame::CheckRequest { rollout }) => format!("a request to check {}", rollout.0.short()),
        Ok(Frame::Placement(_)) => "a message about replicas".to_owned(),
        Ok(Frame::Device(message)) => message.name().to_owned(),
        Ok(Frame::Seen { entries }) => format!("an acknowledgement of {}", entries.len()),
        Ok(Frame::ForAgents { version, frame }) => format!("for {version}: {}", describe_frame(&frame)),
        Err(error) => error.to_string(),
    };
    format!("{what}, {} bytes ({})", bytes.len(), Digest::of(bytes).short())
}

fn describe_fact(signed: &SignedFact) -> String {
    let Ok((_, statement)) = Fact::read_body(&signed.body, None) else { return "no fact".to_owned() };
    match statement {
        Statement::Policy(policy) => format!("policy {}", policy.version),
        Statement::Census(census) => format!("census {}", census.version),
        Statement::Manifest(manifest) => {
            format!("the manifest of {} {}", manifest.component, manifest.version)
        }
        Statement::Vote(vote) => {
            format!("the vote of {}: {:?} on {}", vote.node.short(), vote.state, vote.rollout.0.short())
        }
        Statement::Ballot(ballot) => {
            format!(
                "the ballot of {}: {:?} on {}",
                ballot.juror.short(),
                ballot.say,
                ballot.rollout.0.short()
            )
        }
        Statement::Propose(propose) => {
            format!("the proposal of {}: open {}", propose.leader.short(), propose.open)
        }
        Statement::Command(command) => {
            format!("the command {:?} on {}", command.instruction, command.rollout.0.short())
        }
        Statement::Pin(pin) => format!("pin {}", pin.register),
        Statement::Inventory(inventory) => format!("inventory {}", inventory.version),
        Statement::Directive(directive) => format!("directive {}", directive.register),
        Statement::Kill(kill) => format!("kill {}", kill.register),
        Statement::Beacon(beacon) => format!("the beacon of {}", beacon.node.short()),
    }
}
