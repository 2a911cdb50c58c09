//! What tests look for among the core's effects.

pub(crate) use groundswell_protocol::node::{Effect, Effects};

/// All sent and broadcast frames.
pub(crate) fn frames_of(effects: &Effects) -> impl Iterator<Item = &[u8]> {
    effects.list.iter().filter_map(|effect| match effect {
        Effect::Send { frame, .. } | Effect::Broadcast(frame) | Effect::BroadcastTo { frame, .. } => {
            Some(frame.as_slice())
        }
        _ => None,
    })
}
