//! The wire format: the codec, the frames, and the short forms of a rollout's facts.

pub mod codec;
pub mod frame;
pub mod listing;
mod number;
pub mod packed;
