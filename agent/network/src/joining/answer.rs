//! The answer to a join request: one byte for its kind, then its content.

use std::time::Duration;

use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::wire::codec;

use super::contacts::{CONTACTS_MAX, Contact};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The agent cannot take the request now. An unknown kind of answer is read as this too.
    Busy,
    /// The request is listed for the operator to admit.
    Waiting {
        /// Whether the answering agent is a member itself.
        is_member: bool,
        /// How long to wait before asking again, in whole seconds.
        pause: Duration,
    },
    /// The machine may take part.
    Admitted {
        /// The fleet bundle, or nothing on a guest's link.
        bundle: Vec<u8>,
        /// Other members to dial.
        contacts: Vec<Contact>,
    },
    Refused(String),
    /// The token is not for the answering agent's fleet.
    OtherFleet,
}

impl Answer {
    pub(super) fn admitted(bundle: Vec<u8>) -> Self {
        Self::Admitted { bundle, contacts: Vec::new() }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Busy => Vec::new(),
            Self::Waiting { is_member, pause } => {
                vec![0, u8::from(*is_member), u8::try_from(pause.as_secs()).unwrap_or(u8::MAX)]
            }
            Self::Admitted { bundle, contacts } if contacts.is_empty() => [&[1], &bundle[..]].concat(),
            Self::Admitted { bundle, contacts } => {
                let contacts = codec::encode(contacts);
                let length = u16::try_from(contacts.len()).expect("BUG: contacts are few and short");
                [&[4], &length.to_le_bytes()[..], &contacts[..], &bundle[..]].concat()
            }
            Self::Refused(why) => [&[2], why.as_bytes()].concat(),
            Self::OtherFleet => vec![3],
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        match bytes {
            [0, member, seconds, ..] => {
                Self::Waiting { is_member: *member == 1, pause: Duration::from_secs(u64::from(*seconds)) }
            }
            [1, bundle @ ..] => Self::admitted(bundle.to_vec()),
            [2, why @ ..] => Self::Refused(to_note(&String::from_utf8_lossy(why))),
            [3, ..] => Self::OtherFleet,
            [4, rest @ ..] => Self::decode_with_contacts(rest).unwrap_or(Self::Busy),
            _ => Self::Busy,
        }
    }

    fn decode_with_contacts(bytes: &[u8]) -> Option<Self> {
        let [low, high, rest @ ..] = bytes else { return None };
        let length = usize::from(u16::from_le_bytes([*low, *high]));
        let mut contacts: Vec<Contact> = codec::decode(rest.get(..length)?).ok()?;
        contacts.truncate(CONTACTS_MAX);
        Some(Self::Admitted { bundle: rest[length..].to_vec(), contacts })
    }
}
