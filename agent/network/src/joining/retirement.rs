//! Lets a machine find out that it was retired. Members keep no link with it, so no census would reach it otherwise.
//!
//! It shows a census that has it, and a member whose census is newer and lacks it answers with the fleet's documents.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_protocol::facts::{Fact, Statement};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::{FleetBundle, decode_facts, encode_facts};
use groundswell_release::keys;
use groundswell_release::signed::{Message, Signed};
use tokio::time::timeout;
use wincode::{SchemaRead, SchemaWrite};

use crate::link::{Link, send_join_request};

/// How many addresses are asked at a time.
const ASKED_MAX: usize = 12;
const PATIENCE: Duration = Duration::from_secs(10);

/// The version of a census's policy, and its own. A later census has a higher rank.
pub type Rank = (u32, u32);

#[derive(SchemaRead, SchemaWrite)]
struct Question {
    /// The key of the connection, so that nobody else can repeat the question.
    sender: NodeId,
    /// A signed census with the machine that signs this.
    census: Vec<u8>,
}

impl Message for Question {
    const KIND: &str = "retirement question";
}

pub fn rank(census: &Census) -> Rank {
    (census.policy, census.version)
}

/// Asks some members without a link. Returns the rank of a census that is newer than `own` and lacks this machine.
pub async fn ask(link: &Link, identity: &KeyPair, own: &FleetBundle) -> Option<Rank> {
    let census = own.census()?;
    let linked = link.connected();
    let mut members: Vec<NodeId> = census.always_on().map(|member| member.node).collect();
    members.retain(|node| *node != identity.public() && !linked.contains(node));
    let first = (getrandom::u32().unwrap_or(0) as usize).checked_rem(members.len())?;
    members.rotate_left(first);

    // Under its own key, a member's connection would become a link.
    let sender = keys::generate().ok()?;
    let request = codec::encode(&question(identity, sender.public(), own)?);
    let mut asked = FuturesUnordered::new();
    for address in link.addresses_of(members).await.into_iter().take(ASKED_MAX) {
        asked.push(timeout(PATIENCE, send_join_request(link.dialer(), address, sender.seed(), &request)));
    }
    while let Some(outcome) = asked.next().await {
        // The agents of a drill have a census without the real machines, and none of them is in ours.
        if let Ok(Ok((node, answer))) = outcome
            && census.member(&node).is_some()
            && let Some(retired_by) = verify(&answer, identity.public(), own)
        {
            return Some(retired_by);
        }
    }
    None
}

fn question(identity: &KeyPair, sender: NodeId, own: &FleetBundle) -> Option<Signed> {
    let census = encode_facts(std::slice::from_ref(&own.census_fact()?.signed));
    Some(Signed::by(&Question { sender, census }, &[identity]))
}

/// Returns the fleet's documents if `signed` is the question of a machine that was retired.
pub(super) fn answer(signed: &Signed, sender: NodeId, own: &FleetBundle) -> Option<Vec<u8>> {
    let (question, signers) = signed.open::<Question>()?;
    let node = *signers.keys().first()?;
    let fact = Fact::read(own.fleet(), decode_facts(&question.census).ok()?.pop()?).ok()?;
    let Statement::Census(shown) = &fact.statement else { return None };
    own.check_signed_census(shown, &fact).ok()?;
    let is_due = question.sender == sender && is_retired(node, shown, own.census()?);
    is_due.then(|| own.encode())
}

fn verify(answer: &[u8], node: NodeId, own: &FleetBundle) -> Option<Rank> {
    let merged = own.clone().newer_of(&FleetBundle::decode(answer).ok()?).ok()?;
    let newest = merged.census()?;
    is_retired(node, own.census()?, newest).then(|| rank(newest))
}

fn is_retired(node: NodeId, earlier: &Census, later: &Census) -> bool {
    rank(later) > rank(earlier) && earlier.member(&node).is_some() && later.member(&node).is_none()
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::trust::policy::RoleName;
    use groundswell_protocol::version::AgentVersion;
    use groundswell_release::census::{enrol, retire};
    use groundswell_release::policy::{RolePlan, create_fleet};

    use super::*;
    use crate::joining::tests::{key, machine};

    /// Returns a fleet's documents before machine 1 has joined, while it is a member, and after it was retired.
    fn history(root: u8) -> [FleetBundle; 3] {
        let role = |role| RolePlan { role, keys: vec![key(root).public()], threshold: 1 };
        let mut before = create_fleet("shop", &RoleName::ALL.map(role), 1_000, &[&key(root)]).unwrap();
        enrol(&mut before, &[machine(0).enrolment()], AgentVersion::FIRST, &[key(root)]).unwrap();
        let mut during = before.clone();
        enrol(&mut during, &[machine(1).enrolment()], AgentVersion::FIRST, &[key(root)]).unwrap();
        let mut after = during.clone();
        retire(&mut after, &[key(1).public()], AgentVersion::FIRST, &[key(root)]).unwrap();
        [before, during, after]
    }

    #[test]
    fn only_a_newer_census_of_the_same_fleet_is_evidence() {
        let [before, during, after] = history(255);
        let is_evidence = |answer: &[u8]| verify(answer, key(1).public(), &during).is_some();
        assert!(is_evidence(&after.encode()));
        for other in [Vec::new(), before.encode(), during.encode(), history(254)[2].encode()] {
            assert!(!is_evidence(&other));
        }
    }

    #[test]
    fn only_a_former_member_gets_the_documents() {
        let [_, during, after] = history(255);
        let sender = key(7).public();
        let asked_by = |seed| question(&key(seed), sender, &during).unwrap();
        assert_eq!(answer(&asked_by(1), sender, &after), Some(after.encode()));
        assert_eq!(answer(&asked_by(1), key(8).public(), &after), None);
        assert_eq!(answer(&asked_by(0), sender, &after), None);
        assert_eq!(answer(&asked_by(9), sender, &after), None);
    }
}
