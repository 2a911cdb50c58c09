//! The form in which keys travel and are kept: signed by one machine, and encrypted for one.
//!
//! The link alone would not do, since whoever may use an agent's socket can make calls in that agent's name.

use data_encoding::BASE64;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId, Signature};
use groundswell_release::encryption::{DataKey, sealing};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use serde::Serialize;
use serde::de::DeserializeOwned;

const PURPOSE: &str = "groundswell certificates 1";
/// What is kept is padded to a multiple of this, so that a renewal fits into the space of the record before.
const STEP_BYTES: usize = 12 << 10;

/// Returns a sealed secret and what it encrypts, both in base64, with a dot between. It opens only for `subject`.
pub(super) fn seal(value: &impl Serialize, subject: &str, from: &KeyPair, to: &NodeId) -> Option<String> {
    seal_json(&serde_json::to_vec(value).ok()?, subject, from, to)
}

/// Seals a value for the machine itself.
pub(super) fn seal_for_disk(value: &impl Serialize, subject: &str, own: &KeyPair) -> Option<String> {
    let mut json = serde_json::to_vec(value).ok()?;
    json.resize(json.len().next_multiple_of(STEP_BYTES), b' ');
    seal_json(&json, subject, own, &own.public())
}

fn seal_json(json: &[u8], subject: &str, from: &KeyPair, to: &NodeId) -> Option<String> {
    let signature = from.sign(&statement(subject, to, json));
    let mut secret = [0; 32];
    getrandom::fill(&mut secret).ok()?;
    let body = data_key(&secret).encrypt(&[], [&signature.0[..], json].concat());
    Some(format!("{}.{}", BASE64.encode(&sealing::seal(&secret, to)?), BASE64.encode(&body)))
}

pub(super) fn open<T: DeserializeOwned>(text: &str, subject: &str, from: &NodeId, to: &KeyPair) -> Option<T> {
    let (secret, body) = text.split_once('.')?;
    let secret = sealing::unseal(&BASE64.decode(secret.as_bytes()).ok()?, to)?;
    let body = data_key(&secret).decrypt(&[], BASE64.decode(body.as_bytes()).ok()?)?;
    let (signature, json) = body.split_first_chunk::<64>()?;
    if !from.verify(&statement(subject, &to.public(), json), &Signature(*signature)) {
        return None;
    }
    serde_json::from_slice(json).ok()
}

fn statement(subject: &str, to: &NodeId, json: &[u8]) -> Vec<u8> {
    let digest = Digest::of_parts(PURPOSE, &[subject.as_bytes(), &to.0, json]);
    [PURPOSE.as_bytes(), &digest.0[..]].concat()
}

fn data_key(secret: &[u8; 32]) -> DataKey {
    // A core dump would put the keys on the disk unsealed.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    DataKey::derive(&KeyPair::from_seed(secret), PURPOSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_has_the_same_length_as_it_grows() {
        let own = KeyPair::from_seed(&[1; 32]);
        let [short, long] =
            [1, 9_000].map(|length| seal_for_disk(&"k".repeat(length), "shop", &own).unwrap());
        assert_eq!(short.len(), long.len());
        assert_eq!(open::<String>(&short, "shop", &own.public(), &own).as_deref(), Some("k"));
    }

    #[test]
    fn it_opens_only_with_its_subject_its_sender_and_its_receiver() {
        let [from, to, other] = [1, 2, 3].map(|seed| KeyPair::from_seed(&[seed; 32]));
        let text = seal(&7, "shop", &from, &to.public()).unwrap();
        assert_eq!(open::<u8>(&text, "shop", &from.public(), &to), Some(7));
        assert_eq!(open::<u8>(&text, "blog", &from.public(), &to), None);
        assert_eq!(open::<u8>(&text, "shop", &other.public(), &to), None);
        assert_eq!(open::<u8>(&text, "shop", &from.public(), &other), None);
        assert_eq!(open::<u8>(&text[..text.len() - 4], "shop", &from.public(), &to), None);
    }
}
