//! Swarm transfer logic: which piece to request from which peer, and whom to serve.
//!
//! - [`PieceHashes`] verifies the pieces of a blob, and a [`PieceSet`] records which of them a node has.
//! - [`download::Download`] fetches one blob from many peers.
//! - [`serving::Serving`] answers peers. Its [`upload::Upload`] serves or refers each request, within the budgets of
//!   [`egress::Egress`].
//! - [`wire`] defines the messages, and [`news::News`] batches announcements of new pieces.
//! - [`locality::Locality`] and `leases` let a site fetch each piece only once. In a large fleet, a
//!   [`site_tree::SiteTree`] lets it do so over a few links.
//! - [`TokenBucket`] and [`Pace`] limit rates, and [`shortage::ShortageWatch`] reports unavailable pieces.
//!
//! There is no I/O here. The driver moves the bytes and supplies time and entropy.

pub mod download;
pub mod egress;
mod first_copies;
pub mod groups;
mod in_flight;
mod leases;
pub mod locality;
pub mod news;
mod pace;
mod piece_hashes;
mod pieces;
mod receive_window;
mod round_trip;
pub mod serving;
pub mod shortage;
pub mod site_tree;
mod token_bucket;
pub mod upload;
pub mod wire;

pub use pace::Pace;
pub use piece_hashes::{
    BLOB_BYTES_MAX, PIECE_BYTES, PieceHashes, PieceHashesBuilder, PieceHashesError, piece_count, piece_range,
};
pub use pieces::PieceSet;
pub use token_bucket::TokenBucket;
