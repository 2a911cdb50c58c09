//! Swarm transfer logic: which piece to request from which peer, and whom to serve.
//!
//! - [`PieceHashes`] verifies the pieces of a blob, and a [`PieceSet`] records which of them a node has.
//! - [`download::Download`] fetches one blob from many peers.
//! - [`serving::Serving`] answers peers. Its [`upload::Upload`] serves or refers each request, within the budgets of
//!   [`egress::Egress`].
//! - [`wire`] defines the messages, and [`news::News`] batches announcements of new pieces.
//! - [`locality::Locality`] and `leases` let a site fetch each piece only once.
//! - [`TokenBucket`] and [`Pace`] limit rates, and [`shortage::ShortageWatch`] reports unavailable pieces.
//!
//! There is no I/O here. The driver moves the bytes and supplies time and entropy.

mod allowance;
pub mod download;
pub mod egress;
mod flight;
pub mod groups;
mod intake;
pub mod locality;
pub mod news;
mod outline;
mod pace;
mod pieces;
mod round_trip;
pub mod serving;
pub mod shortage;
mod spread;
mod turns;
pub mod upload;
pub mod wire;

pub use allowance::Allowance;
pub use outline::{
    BLOB_BYTES_MAX, Outline, OutlineBuilder, OutlineError, PIECE_BYTES, piece_count, piece_range,
};
pub use pace::Pace;
pub use pieces::PieceSet;
