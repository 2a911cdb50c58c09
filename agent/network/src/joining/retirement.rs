//! The question by which a machine finds out that it was retired, and its answer.
//!
//! It signs the rank of its census. A member that remembers it as a former one answers with the fleet's documents. Any
//! other member, such as one that has joined since, is shown the census itself as proof, if that fits into a request.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_config::addresses::Multiaddr;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::state::retirement::{FormerMembers, Reply, is_evidence, rank};
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::{FleetBundle, decode_facts, encode_facts};
use groundswell_release::keys;
use groundswell_release::signed::{Message, Signed};
use tokio::time::sleep;
use wincode::{SchemaRead, SchemaWrite};

use crate::link::{Dialer, Link, REQUEST_BYTES_MAX, send_join_request};

/// How many members are asked at a time.
const ASKED_MAX: usize = 4;
/// The head start of each of a member's addresses over its next one.
const ADDRESS_STAGGER: Duration = Duration::from_millis(500);
/// The answer to a machine that was not retired. An empty one means that the member is busy.
const NO_NEWS: &[u8] = &[0];

/// What has come of asking some members.
#[derive(Debug)]
pub enum Finding {
    /// Verified documents, whose census is newer than this machine's and lacks it.
    Retired(Vec<SignedFact>),
    /// These members were reached, and none had such documents.
    Reached(BTreeSet<NodeId>),
}

#[derive(SchemaRead, SchemaWrite)]
struct Question {
    /// The key of the connection, so that nobody else can repeat the question.
    sender: NodeId,
    /// The rank of the asker's census.
    policy: u32,
    version: u32,
}

impl Message for Question {
    const KIND: &str = "retirement question 2";
}

#[derive(SchemaRead, SchemaWrite)]
struct QuestionWithCensus {
    sender: NodeId,
    /// A signed census with the machine that signs this.
    census: Vec<u8>,
}

impl Message for QuestionWithCensus {
    const KIND: &str = "retirement question";
}

/// Asks a few of `members`, chosen at random, whether this machine is still one.
pub async fn ask(link: &Link, identity: &KeyPair, own: Arc<FleetBundle>, members: Vec<NodeId>) -> Finding {
    let mut reached = BTreeSet::new();
    let Some(questions) = Questions::new(identity, &own) else { return Finding::Reached(reached) };
    let mut known = link.addresses_of(members).await;
    let first = (getrandom::u32().unwrap_or(0) as usize).checked_rem(known.len()).unwrap_or(0);
    known.rotate_left(first);

    let mut asked = FuturesUnordered::new();
    for (member, addresses) in known.into_iter().take(ASKED_MAX) {
        asked.push(questions.ask_member(link.dialer(), member, addresses));
    }
    while let Some(outcome) = asked.next().await {
        let Some((member, answer)) = outcome else { continue };
        if let Some(documents) = verify(&answer, identity.public(), &own) {
            return Finding::Retired(documents);
        }
        reached.insert(member);
    }
    Finding::Reached(reached)
}

/// One round's question, in each form that can be sent.
struct Questions {
    /// A temporary key. Under its own, a member's connection would become a link.
    sender: KeyPair,
    forms: Vec<Vec<u8>>,
}

impl Questions {
    fn new(identity: &KeyPair, own: &FleetBundle) -> Option<Self> {
        let sender = keys::generate().ok()?;
        let (policy, version) = rank(own.census()?);
        let question = Question { sender: sender.public(), policy, version };
        let mut forms = vec![codec::encode(&Signed::by(&question, &[identity]))];

        let census = encode_facts(std::slice::from_ref(&own.census_fact()?.signed));
        // This spares a large fleet the signature over a census that cannot fit.
        if census.len() < REQUEST_BYTES_MAX {
            let question = QuestionWithCensus { sender: sender.public(), census };
            forms.push(codec::encode(&Signed::by(&question, &[identity])));
        }
        forms.retain(|form| form.len() <= REQUEST_BYTES_MAX);
        Some(Self { sender, forms })
    }

    /// Returns the member with its answer, unless none of its addresses leads to it.
    async fn ask_member(
        &self,
        dialer: &Dialer,
        member: NodeId,
        addresses: Vec<Multiaddr>,
    ) -> Option<(NodeId, Vec<u8>)> {
        let mut attempts = FuturesUnordered::new();
        for (turn, address) in (0..).zip(addresses) {
            attempts.push(async move {
                sleep(ADDRESS_STAGGER * turn).await;
                self.ask_at(dialer, member, address).await
            });
        }
        while let Some(outcome) = attempts.next().await {
            if let Some(answer) = outcome {
                return Some((member, answer));
            }
        }
        None
    }

    async fn ask_at(&self, dialer: &Dialer, member: NodeId, address: Multiaddr) -> Option<Vec<u8>> {
        for form in &self.forms {
            match send_join_request(dialer, address.clone(), self.sender.seed(), form).await {
                // Another agent may have the address by now. One of a drill has a census without the real machines.
                Ok((node, answer)) if node == member && !answer.is_empty() => return Some(answer),
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {}
                _ => return None,
            }
        }
        None
    }
}

/// Answers a question in either form. Whoever is not known to have been a member gets no answer.
pub(super) fn answer(
    signed: &Signed,
    sender: NodeId,
    own: &FleetBundle,
    former: &FormerMembers,
) -> Option<Vec<u8>> {
    let Some((question, signers)) = signed.open::<Question>() else {
        return answer_shown_census(signed, sender, own);
    };
    if question.sender != sender {
        return None;
    }
    match former.reply(signers.keys().first()?, (question.policy, question.version), own.census()?) {
        Reply::Documents => Some(own.encode()),
        Reply::NoNews => Some(NO_NEWS.to_vec()),
        Reply::Silence => None,
    }
}

fn answer_shown_census(signed: &Signed, sender: NodeId, own: &FleetBundle) -> Option<Vec<u8>> {
    let (question, signers) = signed.open::<QuestionWithCensus>()?;
    let fact = Fact::read(own.fleet(), decode_facts(&question.census).ok()?.pop()?).ok()?;
    let Statement::Census(shown) = &fact.statement else { return None };
    own.check_signed_census(shown, &fact).ok()?;
    if question.sender != sender || !is_evidence(signers.keys().first()?, shown, own.census()?) {
        return None;
    }
    Some(own.encode())
}

/// Returns the documents of an answer, if they prove that `node` was retired.
fn verify(answer: &[u8], node: NodeId, own: &FleetBundle) -> Option<Vec<SignedFact>> {
    let merged = own.clone().newer_of(&FleetBundle::decode(answer).ok()?).ok()?;
    is_evidence(&node, own.census()?, merged.census()?).then(|| merged.facts())
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::trust::census::Enrolment;
    use groundswell_protocol::trust::inventory::Description;
    use groundswell_protocol::trust::policy::RoleName;
    use groundswell_protocol::version::AgentVersion;
    use groundswell_release::census::{enrol, set_members};
    use groundswell_release::policy::{RolePlan, create_fleet};

    use super::*;
    use crate::joining::tests::{key, machine};
    use crate::link::{JoinHandler, LinkSettings};

    /// Returns a fleet's documents before machine 1 has joined, while it is a member, and after it was retired. Besides
    /// machine 0, it has so many `others`.
    fn history(root: u8, others: u16) -> [FleetBundle; 3] {
        let role = |role| RolePlan { role, keys: vec![key(root).public()], threshold: 1 };
        let mut before = create_fleet("shop", &RoleName::ALL.map(role), 1_000, &[&key(root)]).unwrap();
        let mut members = vec![machine(0).enrolment()];
        members.extend((0..others).map(other_member));
        enrol(&mut before, &members, AgentVersion::OWN, &[key(root)]).unwrap();
        let mut during = before.clone();
        enrol(&mut during, &[machine(1).enrolment()], AgentVersion::OWN, &[key(root)]).unwrap();
        let mut after = during.clone();
        set_members(&mut after, &members, AgentVersion::OWN, false, &[key(root)]).unwrap();
        [before, during, after]
    }

    fn other_member(number: u16) -> Enrolment {
        let mut node = [7; 32];
        node[..2].copy_from_slice(&number.to_le_bytes());
        Enrolment { node: PublicKey(node), description: Description::default(), ..machine(0).enrolment() }
    }

    fn former_members(during: &FleetBundle, after: &FleetBundle) -> FormerMembers {
        let mut former = FormerMembers::default();
        former.follow(during.census().unwrap(), after.census().unwrap());
        former
    }

    /// Returns the answers to each form of the question of machine `seed`.
    fn answers(
        seed: u8,
        own: &FleetBundle,
        newest: &FleetBundle,
        former: &FormerMembers,
    ) -> Vec<Option<Vec<u8>>> {
        let Questions { sender, forms } = Questions::new(&key(seed), own).unwrap();
        let mut answers = Vec::new();
        for form in forms {
            let signed: Signed = codec::decode(&form).unwrap();
            assert_eq!(answer(&signed, key(8).public(), newest, former), None, "nobody can repeat it");
            answers.push(answer(&signed, sender.public(), newest, former));
        }
        answers
    }

    #[test]
    fn only_a_newer_census_of_the_same_fleet_is_evidence() {
        let [before, during, after] = history(255, 0);
        let is_evidence = |answer: &[u8]| verify(answer, key(1).public(), &during).is_some();
        assert!(is_evidence(&after.encode()));
        for other in [NO_NEWS.to_vec(), before.encode(), during.encode(), history(254, 0)[2].encode()] {
            assert!(!is_evidence(&other));
        }
    }

    #[test]
    fn only_a_former_member_gets_the_documents() {
        let [_, during, after] = history(255, 0);
        let former = former_members(&during, &after);
        assert_eq!(answers(1, &during, &after, &former), [Some(after.encode()), Some(after.encode())]);
        assert_eq!(answers(0, &during, &after, &former), [Some(NO_NEWS.to_vec()), None]);
        assert_eq!(answers(9, &during, &after, &former), [None, None]);
    }

    #[test]
    fn a_machine_whose_census_fits_no_request_is_answered_too() {
        let [_, during, after] = history(255, 1_000);
        assert_eq!(answers(1, &during, &after, &former_members(&during, &after)), [Some(after.encode())]);
    }

    /// A member that does not remember the asker.
    struct Newcomer(FleetBundle);

    impl JoinHandler for Newcomer {
        fn answer(&self, sender: NodeId, _: Option<IpAddr>, request: &[u8]) -> Option<Vec<u8>> {
            answer(&codec::decode(request).ok()?, sender, &self.0, &FormerMembers::default())
        }

        fn is_guest(&self, _: &NodeId) -> bool {
            false
        }

        fn set_linked_guests(&self, _: &BTreeSet<NodeId>) {}

        fn guest_request(&self) -> Option<Vec<u8>> {
            None
        }
    }

    #[tokio::test]
    async fn a_newcomer_is_shown_the_census_and_counts_only_if_it_is_the_member_that_was_meant() {
        let [_, during, after] = history(255, 0);
        let mut settings = LinkSettings::new(key(0).seed(), "0123456789abcdef");
        settings.listen = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
        settings.join_handler = Some(Arc::new(Newcomer(after.clone())));
        let started = Link::start(settings).await.unwrap();
        let address: Multiaddr = started.0.own_addresses()[0].parse().unwrap();

        let questions = Questions::new(&key(1), &during).unwrap();
        let dialer = Dialer::default();
        assert_eq!(questions.ask_at(&dialer, key(0).public(), address.clone()).await, Some(after.encode()));
        assert_eq!(questions.ask_at(&dialer, key(5).public(), address).await, None);
    }
}
