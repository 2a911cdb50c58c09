//! Envelopes, key sources and encrypted trees.

use std::fs::{self, File};
use std::rc::Rc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;

use super::DataKey;
use super::envelope::{Audience, Binding, Envelope, Header};
use super::ownership::Misuse;
use super::release::{DATA_FILE, Decrypter, Encryption, KEYS_FILE, encrypt};
use super::source::{FileSource, KeySource, ProgramSource};
use crate::keys::{self, Passphrases};

fn machine(number: u8) -> KeyPair {
    KeyPair::from_seed(&[number; 32])
}

/// Machines 1 and 2 are of the class `db`.
fn census() -> Census {
    let enrol = |number| Enrolment {
        node: machine(number).public(),
        zone: "a".to_owned(),
        ring: "a".to_owned(),
        class: if number < 3 { "db" } else { "web" }.to_owned(),
        elector: true,
        description: Description::default(),
    };
    Census::new(1, 1, Digest([0; 32]), &[1, 2, 3].map(enrol))
}

fn header(key: &DataKey) -> Header {
    let selects = vec![Select { classes: vec!["db".to_owned()], ..Select::default() }];
    let fleet = FleetId(Digest([0; 32]));
    let audience = Audience { selects, only: None };
    Header { fleet, census: 1, audience, key_id: key.id(), kept: None, about: serde_json::Value::Null }
}

#[test]
fn only_the_audience_opens_an_envelope_and_only_with_its_own_header() {
    let key = DataKey::generate().unwrap();
    let bytes = Envelope::make(header(&key), &key, &census(), b"content", &|| {});
    let envelope = Envelope::parse(&bytes).unwrap();
    let opens = |number| envelope.open(&machine(number)) == Some(key.clone());
    assert_eq!([1, 2, 3, 4].map(opens), [true, true, false, false]);
    assert_eq!(envelope.content, b"content");

    let widened = Binding::parse(&envelope.binding.text.replace("\"db\"", "\"web\"")).unwrap();
    assert!(widened.open(envelope.sealed_for(&machine(1).public()).unwrap(), &machine(1)).is_none());
    assert!((0..bytes.len() - 7).all(|length| Envelope::parse(&bytes[..length]).is_none()));
}

#[test]
fn a_source_reads_only_what_it_wrapped() {
    let folder = tempfile::tempdir().unwrap();
    let key = DataKey::generate().unwrap();
    let file = |number: u8| {
        let path = folder.path().join(number.to_string());
        keys::write(&path, &machine(number)).unwrap();
        FileSource::open(&path, &Rc::new(Passphrases::new(Vec::new(), None))).unwrap()
    };
    let wrapped = FileSource::of_public(machine(1).public()).wrap(&key).unwrap();
    assert!(file(1).unwrap(&wrapped).unwrap() == key);
    assert!(file(2).unwrap(&wrapped).err().unwrap().todo.contains("rotated away"));

    let reverses = ProgramSource::new("sh -c rev");
    assert!(reverses.unwrap(&reverses.wrap(&key).unwrap()).unwrap() == key);
    assert!(ProgramSource::new("sh -c cat").wrap(&key).unwrap_err().why.contains("without encrypting"));
}

#[test]
fn an_encrypted_tree_hides_names_and_content_and_keeps_equal_chunks_equal() {
    let tree = tempfile::tempdir().unwrap();
    let key = DataKey::generate().unwrap();
    let encrypted = |last: &str| {
        for (name, text) in [("a-private-name", "private words"), ("b", "private words"), ("c", last)] {
            fs::write(tree.path().join(name), text).unwrap();
        }
        let out = tempfile::tempdir().unwrap();
        let how = Encryption {
            key: &key,
            header: header(&key),
            census: &census(),
            definition: None,
            withheld: &[],
        };
        encrypt(tree.path(), how, out.path(), &|_| {}).unwrap();
        out
    };
    let one = encrypted("1");
    let two = encrypted("2");
    let [keys, mut data] = [KEYS_FILE, DATA_FILE].map(|name| fs::read(two.path().join(name)).unwrap());
    assert!(![&keys, &data].iter().any(|bytes| bytes.windows(7).any(|part| part == b"private")));
    assert_eq!(data[..29], fs::read(one.path().join(DATA_FILE)).unwrap()[..29]);

    let envelope = Envelope::parse(&keys).unwrap();
    let path = two.path().join(DATA_FILE);
    let reader = Decrypter::open(&envelope, key.clone(), File::open(&path).unwrap()).unwrap();
    assert_eq!(reader.chunk(&Digest::of(b"2")).unwrap().unwrap(), b"2");
    assert_eq!(reader.bytes, 27);
    data[0] ^= 1;
    fs::write(&path, data).unwrap();
    assert!(reader.chunk(&Digest::of(b"private words")).is_err());
}

#[test]
fn a_limited_key_uses_only_what_was_sealed_for_its_component_and_environment() {
    let key = DataKey::generate().unwrap();
    let [shop, blog] = ["shop", "blog"].map(|name| ComponentName::new(name).unwrap());
    let [production, staging] = ["production", "staging"].map(|name| vec![name.to_owned()]);
    let mut unbound = header(&key);
    unbound.audience.selects[0].rings.clone_from(&production);
    assert_eq!(unbound.check_owner(&blog), Ok(()));
    assert_eq!(unbound.check_limited(&shop, &production), Err(Misuse::Unbound));

    let bound = unbound.bound_to(&shop, &key);
    assert_eq!(bound.check_limited(&shop, &production), Ok(()));
    assert_eq!(bound.check_owner(&blog), Err(Misuse::OtherComponent(shop.clone())));
    assert_eq!(bound.check_limited(&shop, &staging), Err(Misuse::OtherEnvironment("staging".to_owned())));

    let open_ended = header(&key).bound_to(&shop, &key);
    assert_eq!(open_ended.check_limited(&shop, &[]), Ok(()));
    assert_eq!(open_ended.check_limited(&shop, &staging), Err(Misuse::OpenEnded));
}

#[test]
fn an_operator_notices_a_header_that_was_rewritten_around_the_kept_key() {
    let key = DataKey::generate().unwrap();
    let [shop, blog] = ["shop", "blog"].map(|name| ComponentName::new(name).unwrap());
    let mut bound = header(&key).bound_to(&shop, &key);
    assert!(!bound.is_taken_from_elsewhere(&shop, &key));

    let renamed = bound.clone().bound_to(&blog, &DataKey::generate().unwrap());
    assert!(renamed.is_taken_from_elsewhere(&blog, &key));
    bound.audience.selects[0].rings.push("staging".to_owned());
    assert!(bound.is_taken_from_elsewhere(&shop, &key));
}
