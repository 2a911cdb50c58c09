//! Gives the errors of backups and copies their exit codes and remedies.

use std::path::Path;

use groundswell_state::backup::{BackupError, BucketFault, FolderFault};
use groundswell_state::copies::CopyError;
use groundswell_terminal::failure::{CliError, Code};

use super::timestamp;

pub(super) const DELETE_PACK: &str =
    "if the fleet still runs, delete that object, and its next backup will be complete";

pub(crate) fn backup_error(error: BackupError) -> CliError {
    match error {
        BackupError::Folder { path, fault } => folder_error(&path, &fault),
        BackupError::Bucket { place, fault } => bucket_error(&place, &fault),
        BackupError::File(problem) => problem.into(),
    }
}

/// Converts the error of either side of a transfer.
pub(crate) fn copy_error(what: &str, error: CopyError) -> CliError {
    match BackupError::try_from(error) {
        Ok(error) => backup_error(error),
        Err(CopyError::Member(error)) => CliError::from_call(what, &error),
        Err(error @ (CopyError::DamagedList | CopyError::DamagedObject | CopyError::WrongObjects)) => {
            CliError::new(Code::BadInput, what, error.to_string(), "use another copy or backup")
        }
        Err(error) => {
            CliError::new(Code::Local, what, error.to_string(), "remove the cause, and run the command again")
        }
    }
}

fn folder_error(path: &Path, fault: &FolderFault) -> CliError {
    let (code, todo) = match fault {
        FolderFault::Occupied => {
            let what = format!("cannot back up to {}", path.display());
            let todo = "name a new directory, or an earlier backup";
            return CliError::new(Code::Usage, what, fault.to_string(), todo);
        }
        FolderFault::Missing | FolderFault::Unknown | FolderFault::Unfinished => {
            (Code::NotFound, "name a directory that `swell fleet backup` has completed")
        }
        FolderFault::Locked => (Code::Local, "wait until that one is done"),
        FolderFault::Damaged(_) => (Code::BadInput, "back up into it again, or use another"),
    };
    CliError::new(code, format!("cannot use the backup {}", path.display()), fault.to_string(), todo)
}

fn bucket_error(place: &str, fault: &BucketFault) -> CliError {
    use BucketFault as Fault;
    let (code, todo) = match fault {
        Fault::NoKey => (Code::Usage, "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        Fault::BadName(_) => (Code::Usage, "check the bucket's name"),
        Fault::BadProxy(_) => (Code::Usage, "correct HTTPS_PROXY"),
        Fault::NoRuntime(_) => (Code::Local, "check the limits on processes and open files"),
        Fault::Silent { .. } => {
            (Code::Unreachable, "check the endpoint and the network; earlier backups are unchanged")
        }
        Fault::Denied { .. } => {
            (Code::Refused, "check the key, its rights, the region and this machine's clock")
        }
        Fault::NoBucket { .. } => (Code::NotFound, "create it, or check the address"),
        Fault::Failed { .. } => {
            (Code::Unreachable, "check the endpoint, the region and the storage's free space")
        }
        Fault::NoList => (Code::BadInput, "check the endpoint"),
        Fault::BadRecoveryKey => (Code::BadInput, "correct agent.toml"),
        Fault::ItemTooLarge(_) => (Code::Local, "back up to a directory"),
        Fault::LostPart => (Code::BadInput, "run the command again"),
        Fault::UnknownNeeds { .. } => (Code::BadInput, "delete that object"),
        Fault::NoneForKey => (Code::NotFound, "check the address and the key"),
        Fault::NoBackup => (Code::NotFound, "check the directory in the address, and any --at"),
        Fault::HalfRestored { earlier_unix_ms, newest_unix_ms, .. } => {
            let todo = format!(
                "choose that one with --at {}, or the newest with --at {}",
                timestamp(*earlier_unix_ms),
                timestamp(*newest_unix_ms)
            );
            return CliError::new(Code::Refused, format!("cannot use {place}"), fault.to_string(), todo);
        }
        Fault::UnreadableRecord { .. } => (Code::BadInput, "name its key with --recovery-key"),
        Fault::DamagedPack { .. } => (Code::BadInput, DELETE_PACK),
        Fault::Incomplete => (Code::BadInput, "use another backup"),
    };
    CliError::new(code, format!("cannot use {place}"), fault.to_string(), todo)
}
