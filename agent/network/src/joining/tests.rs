//! Tests of requests and their answers.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::codec;
use groundswell_release::census::enrol;
use groundswell_release::joining::{Invitation, Machine, Token};
use groundswell_release::policy::{RolePlan, create_fleet};
use groundswell_release::signed::Signed;
use tokio::sync::watch;

use super::answer::Answer;
use super::contacts::{AddressedRequest, Contact};
use super::hearing::Hearing;
use crate::link::JoinHandler;

pub(super) fn key(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

pub(super) fn machine(seed: u8) -> Machine {
    Machine {
        node: key(seed).public(),
        name: format!("m{seed}"),
        labels: Labels::default(),
        elector: true,
        device: false,
        components: Vec::new(),
    }
}

fn contact(seed: u8) -> Contact {
    Contact { node: key(seed).public(), addresses: vec![format!("/memory/{seed}")] }
}

/// Machine 0 of a fleet whose members are 0 to 3, with a token for 100 more.
struct Peer {
    hearing: Hearing,
    token: Token,
}

impl Peer {
    fn new() -> Self {
        let role = |role| RolePlan { role, keys: vec![key(255).public()], threshold: 1 };
        let mut bundle = create_fleet("shop", &RoleName::ALL.map(role), 1_000, &[&key(255)]).unwrap();
        let members = [0, 1, 2, 3].map(|seed| machine(seed).enrolment());
        enrol(&mut bundle, &members, AgentVersion::FIRST, &[key(255)]).unwrap();
        let invitation = Invitation {
            fleet: bundle.fleet(),
            key: key(254).public(),
            expires: u64::MAX,
            machines: 100,
            guest: false,
            device: false,
            peers: Vec::new(),
            recovery_key: None,
        };
        let documents = watch::Sender::new(Some(Arc::new(bundle))).subscribe();
        Self {
            hearing: Hearing::new(key(0), documents, None, 0, Vec::new()),
            token: Token::new(&invitation, key(254), &[&key(255)]).unwrap(),
        }
    }

    fn request(&self, seed: u8) -> Signed {
        self.token.request(machine(seed), &key(seed), key(seed).public())
    }

    fn ask(&self, seed: u8) -> Answer {
        let request = AddressedRequest { request: self.request(seed), addresses: contact(seed).addresses };
        Answer::decode(&self.hearing.answer(key(seed).public(), None, &codec::encode(&request)).unwrap())
    }
}

#[test]
fn only_admitted_machines_are_introduced_to_each_other() {
    let peer = Peer::new();
    peer.ask(1);
    assert_matches!(peer.ask(9), Answer::Waiting { .. });
    let Answer::Admitted { contacts, bundle } = peer.ask(2) else { panic!("not admitted") };
    assert_eq!(contacts, [contact(1)]);

    let without_addresses = peer.hearing.answer(key(3).public(), None, &codec::encode(&peer.request(3)));
    assert_eq!(without_addresses.unwrap(), [&[1], &bundle[..]].concat());
}

#[test]
fn a_crowd_is_asked_to_pause_and_cannot_exceed_its_token() {
    let peer = Peer::new();
    let answers = Vec::from_iter((10..140).map(|seed| peer.ask(seed)));
    assert_eq!(answers[0], Answer::Waiting { is_member: true, pause: Duration::ZERO });
    assert_eq!(answers[100], Answer::Waiting { is_member: true, pause: Duration::from_secs(1) });
    assert_matches!(answers[116], Answer::Refused(_));
    assert_eq!(peer.hearing.waiting_count(), 116);
}

#[test]
fn a_truncated_list_of_contacts_admits_nobody() {
    let bytes = Answer::Admitted { bundle: Vec::new(), contacts: vec![contact(1)] }.encode();
    for length in 0..bytes.len() {
        assert_eq!(Answer::decode(&bytes[..length]), Answer::Busy);
    }
}
