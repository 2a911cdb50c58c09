//! Decrypts a copy on this computer, and writes its files out as an export does.

mod elsewhere;
mod linux;

use groundswell_api::calls::tar::Scope;
use groundswell_state::copies::{Cipher, StateCopy};

use crate::context::Context;
use crate::transit::destination::Output;

#[cfg_attr(not(target_os = "linux"), expect(dead_code))]
pub(super) struct Unpacking<'a> {
    pub(super) copy: &'a StateCopy,
    pub(super) cipher: Cipher,
    pub(super) scope: &'a Scope,
    pub(super) output: &'a Output,
    pub(super) context: &'a Context,
}
