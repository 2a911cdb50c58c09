//! The answer to a join request: one byte for its kind, then its content.

use groundswell_protocol::trust::names::to_note;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The agent cannot take the request now. An unknown kind of answer is read as this too.
    Busy,
    /// The request is listed for the operator to admit.
    Waiting {
        /// Whether the answering agent is a member itself.
        is_member: bool,
    },
    /// The machine may take part. The bytes are the fleet bundle, or empty on a guest's link.
    Admitted(Vec<u8>),
    Refused(String),
    /// The token is not for the answering agent's fleet.
    OtherFleet,
}

impl Answer {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Busy => Vec::new(),
            Self::Waiting { is_member } => vec![0, u8::from(*is_member)],
            Self::Admitted(bundle) => [&[1], &bundle[..]].concat(),
            Self::Refused(why) => [&[2], why.as_bytes()].concat(),
            Self::OtherFleet => vec![3],
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        match bytes {
            [0, member, ..] => Self::Waiting { is_member: *member == 1 },
            [1, bundle @ ..] => Self::Admitted(bundle.to_vec()),
            [2, why @ ..] => Self::Refused(to_note(&String::from_utf8_lossy(why))),
            [3, ..] => Self::OtherFleet,
            _ => Self::Busy,
        }
    }
}
