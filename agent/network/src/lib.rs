//! How agents reach each other. The core decides what is sent; this crate sends it.
//!
//! | module | job |
//! |---|---|
//! | [`link`] | frames and streams between nodes; hides libp2p |
//! | [`transfer`] | moves pieces; the core chooses which, and from whom |
//! | [`streams`] | gives the transfer the link's streams |
//! | [`courtesy`] | limits uploads to the bandwidth that other programs leave |
//! | [`joining`] | asks to be admitted, and hears who else does |
//! | [`hubs`] | finds a device the member to check in with |
//!
//! # Invariants
//! - **A link does not guarantee delivery.** No safety argument relies on delivery, on who relays, or on addresses.
//! - **A non-member never reaches the swarm.** `link/strangers.rs` answers its single request after the handshake and
//!   before the membership check. A device's check-in takes the same path.

pub mod courtesy;
pub mod hubs;
pub mod joining;
pub mod link;
pub mod streams;
pub mod transfer;
