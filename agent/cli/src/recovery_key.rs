//! The option that names the key for copies of state and for backups.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::copies::RecoveryKey;

#[derive(Args, Debug)]
pub(crate) struct RecoveryArgs {
    /// The key that decrypts copies of state [default: keys/recovery.key in the fleet directory]
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
}

impl RecoveryArgs {
    pub(crate) fn key(&self) -> RecoveryKey {
        RecoveryKey::named(self.recovery_key.clone())
    }
}
