//! Tests of tokens and requests.

use groundswell_protocol::identity::KeyPair;

use super::admitted::Admitted;
use super::peer::parse_peer;
use super::*;
use crate::bundle::FleetBundle;
use crate::policy::{RolePlan, create_fleet};

fn key(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

fn fleet(name: &str) -> FleetBundle {
    let role = |role| RolePlan { role, keys: vec![key(1).public()], threshold: 1 };
    create_fleet(name, &RoleName::ALL.map(role), 1_000, &[&key(1)]).unwrap()
}

fn token(signer: u8) -> Token {
    let invitation = Invitation {
        device: false,
        fleet: fleet("shop").fleet(),
        key: key(9).public(),
        expires: 100,
        machines: 1,
        guest: false,
        peers: Vec::new(),
        recovery_key: None,
    };
    Token::new(&invitation, key(9), &[&key(signer)]).unwrap()
}

fn machine(seed: u8) -> Machine {
    Machine {
        device: false,
        node: key(seed).public(),
        name: "web".to_owned(),
        labels: Labels::default(),
        elector: true,
        components: Vec::new(),
    }
}

fn request(token: &Token, seed: u8) -> Request {
    Request::open(&token.request(machine(seed), &key(seed), key(seed).public())).unwrap()
}

#[test]
fn a_token_survives_pasting_but_no_typo() {
    let text = token(1).to_string();
    for pasted in [
        text.to_uppercase(),
        format!("swell join “{text}”\r\n"),
        format!("{}\n  {}", &text[..80], &text[80..]),
        format!("{text}\nmore words"),
    ] {
        assert_eq!(pasted.parse(), Ok(token(1)), "{pasted}");
    }
    for index in 0..text.len() {
        let other = if text[index..].starts_with('a') { 'b' } else { 'a' };
        assert!(format!("{}{other}{}", &text[..index], &text[index + 1..]).parse::<Token>().is_err());
        assert!(text[..index].parse::<Token>().is_err());
    }
}

#[test]
fn a_token_needs_the_fleet_its_keys_and_time() {
    let check = |signer, name, now| {
        request(&token(signer), 3).check(fleet(name).fleet(), fleet(name).newest_policy(), now)
    };
    assert_eq!(check(1, "shop", 99), Ok(()));
    assert_eq!(check(1, "shop", 100), Err(BadToken::Expired));
    assert_eq!(check(2, "shop", 99), Err(BadToken::Unsigned));
    assert_eq!(check(1, "other", 99), Err(BadToken::OtherFleet));
    assert_eq!(request(&token(2), 3).check_against(&token(1), 0), Err(BadToken::Unsigned));
}

#[test]
fn who_hears_a_request_cannot_make_another() {
    let (heard, _) = token(1).request(machine(3), &key(3), key(3).public()).open::<RequestBody>().unwrap();
    assert!(Request::open(&Signed::by(&RequestBody { machine: machine(4), ..heard }, &[&key(4)])).is_none());
    assert!(Request::open(&token(1).request(machine(3), &key(4), key(4).public())).is_none());
}

#[test]
fn a_token_for_one_machine_is_good_once() {
    let mut admitted = Admitted::default();
    assert_eq!(admitted.check(&request(&token(1), 3)), Ok(()));
    admitted.add(&request(&token(1), 3));
    assert_eq!(admitted.check(&request(&token(1), 4)), Err(BadToken::UsedUp));
    assert_eq!(admitted.check(&request(&token(1), 3)), Err(BadToken::Retired));
}

#[test]
fn peers_are_read_as_people_write_them() {
    for (text, read) in [
        (" Web-1 ", "web-1:7946"),
        ("10.0.0.1:80", "10.0.0.1:80"),
        ("::1", "[::1]:7946"),
        ("[::1]:80", "[::1]:80"),
    ] {
        assert_eq!(parse_peer(text), Ok(read.to_owned()));
    }
    for text in ["", "0.0.0.0", "7946", "ssh://web", "web:0", "web:99999", "a b"] {
        assert!(parse_peer(text).is_err(), "{text}");
    }
}
