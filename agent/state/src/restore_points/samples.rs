//! Made-up copies for tests.

use groundswell_api::calls::message::encode_names;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::state::{DatasetId, Position};
use groundswell_protocol::trust::names::ComponentName;

use crate::copies::{Head, StateCopy};

pub type Stamp = Option<(DatasetId, Position)>;

pub fn key(machine: u8) -> KeyPair {
    KeyPair::from_seed(&[machine; 32])
}

pub fn node(machine: u8) -> NodeId {
    key(machine).public()
}

pub fn stamp(dataset: u64, tenure: u32, counter: u64) -> Stamp {
    Some((DatasetId(dataset), Position { tenure, generation: tenure, counter }))
}

pub fn copy(machine: u8, unix_ms: u64, stamp: Stamp) -> StateCopy {
    copy_with(machine, unix_ms, stamp, &[Digest::of(format!("{unix_ms} {stamp:?}").as_bytes())])
}

pub fn copy_with(machine: u8, unix_ms: u64, stamp: Stamp, names: &[Digest]) -> StateCopy {
    let head = Head {
        owner: node(machine),
        name: format!("m{machine}"),
        component: ComponentName::new("db").unwrap(),
        version: "1".to_owned(),
        unix_ms,
        bytes: 100,
        recovery_key: node(0),
        dataset: stamp.map(|(dataset, _)| dataset),
        position: stamp.map(|(_, position)| position),
        is_incomplete: false,
        sealed_secret: vec![0; 80],
        list: Digest::of(&encode_names(names)),
        index_pieces: 1,
    };
    StateCopy::sign(head, &key(machine))
}
