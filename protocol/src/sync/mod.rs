//! Anti-entropy: how two nodes find out which facts the other lacks.
//!
//! The initiator sends a `Digest` of its registers, without beacons. If the peer's differs, it answers with a
//! [`summary`] in pages. For each page the initiator sends its greater facts and requests the peer's. Facts travel in
//! key order, which is dependency order.

pub mod summary;
