//! Reads the source tree for `tests/structure.rs`, which checks its layout, and for `tests/reference.rs`, which checks the
//! generated pages of the manual. The tests with real agents are in `agent/tests/e2e`.

pub mod imports;
pub mod reference;
pub mod source_tree;
