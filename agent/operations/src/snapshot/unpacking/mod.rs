//! Decrypts a copy on this computer, and writes its files out as an export does.

mod elsewhere;
mod linux;

use std::path::Path;

use groundswell_api::calls::tar::Scope;
use groundswell_state::copies::{Cipher, StateCopy};
use groundswell_terminal::screen::Screen;

#[cfg_attr(not(target_os = "linux"), expect(dead_code))]
pub(super) struct Unpacking<'a> {
    pub(super) copy: &'a StateCopy,
    pub(super) cipher: Cipher,
    pub(super) scope: Scope,
    /// Where the files go.
    pub(super) path: &'a Path,
    pub(super) screen: Screen,
}
