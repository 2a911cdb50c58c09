//! Gives the errors of backups and copies their exit codes and remedies.

use std::path::Path;

use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_state::backup::{BackupError, BucketFault, FolderFault};
use groundswell_state::copies::CopyError;

use super::timestamp;

pub(super) const DELETE_PACK: &str =
    "if the fleet still runs, delete that object, and its next backup will be complete";

pub(crate) fn backup_error(error: BackupError) -> Problem {
    match error {
        BackupError::Folder { path, fault } => folder_error(&path, &fault),
        BackupError::Bucket { place, fault } => bucket_error(&place, &fault),
        BackupError::File(problem) => problem,
    }
}

/// Converts the error of either side of a transfer.
pub(crate) fn copy_error(what: &str, error: CopyError) -> Problem {
    match BackupError::try_from(error) {
        Ok(error) => backup_error(error),
        Err(CopyError::Member(error)) => error.to_problem(what),
        Err(error @ (CopyError::DamagedList | CopyError::DamagedObject | CopyError::WrongObjects)) => {
            Problem::bad_input(what, error.to_string(), "use another copy or backup")
        }
        Err(error) => Problem::local(what, error.to_string(), "remove the cause, and run the command again"),
    }
}

fn folder_error(path: &Path, fault: &FolderFault) -> Problem {
    let (kind, todo) = match fault {
        FolderFault::Occupied => {
            let what = format!("cannot back up to {}", path.display());
            let todo = "name a new directory, or an earlier backup";
            return Problem::usage(what, fault.to_string(), todo);
        }
        FolderFault::Missing | FolderFault::Unknown | FolderFault::Unfinished => {
            (ProblemKind::NotFound, "name a directory that `swell fleet backup` has completed")
        }
        FolderFault::Locked => (ProblemKind::Local, "wait until that one is done"),
        FolderFault::Damaged(_) => (ProblemKind::BadInput, "back up into it again, or use another"),
    };
    Problem::new(kind, format!("cannot use the backup {}", path.display()), fault.to_string(), todo)
}

fn bucket_error(place: &str, fault: &BucketFault) -> Problem {
    use BucketFault as Fault;
    let (kind, todo) = match fault {
        Fault::NoKey => (ProblemKind::Usage, "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        Fault::BadName(_) => (ProblemKind::Usage, "check the bucket's name"),
        Fault::BadProxy(_) => (ProblemKind::Usage, "correct HTTPS_PROXY"),
        Fault::NoRuntime(_) => (ProblemKind::Local, "check the limits on processes and open files"),
        Fault::Silent { .. } => {
            (ProblemKind::Unreachable, "check the endpoint and the network; earlier backups are unchanged")
        }
        Fault::Denied { .. } => {
            (ProblemKind::Refused, "check the key, its rights, the region and this machine's clock")
        }
        Fault::NoBucket { .. } => (ProblemKind::NotFound, "create it, or check the address"),
        Fault::Failed { .. } => {
            (ProblemKind::Unreachable, "check the endpoint, the region and the storage's free space")
        }
        Fault::NoList => (ProblemKind::BadInput, "check the endpoint"),
        Fault::BadRecoveryKey => (ProblemKind::BadInput, "correct agent.toml"),
        Fault::ItemTooLarge(_) => (ProblemKind::Local, "back up to a directory"),
        Fault::LostPart => (ProblemKind::BadInput, "run the command again"),
        Fault::UnknownNeeds { .. } => (ProblemKind::BadInput, "delete that object"),
        Fault::NoneForKey => (ProblemKind::NotFound, "check the address and the key"),
        Fault::NoBackup => (ProblemKind::NotFound, "check the directory in the address, and any --at"),
        Fault::HalfRestored { earlier_unix_ms, newest_unix_ms, .. } => {
            let todo = format!(
                "choose that one with --at {}, or the newest with --at {}",
                timestamp(*earlier_unix_ms),
                timestamp(*newest_unix_ms)
            );
            return Problem::refused(format!("cannot use {place}"), fault.to_string(), todo);
        }
        Fault::UnreadableRecord { .. } => (ProblemKind::BadInput, "name its key with --recovery-key"),
        Fault::DamagedPack { .. } => (ProblemKind::BadInput, DELETE_PACK),
        Fault::Incomplete => (ProblemKind::BadInput, "use another backup"),
    };
    Problem::new(kind, format!("cannot use {place}"), fault.to_string(), todo)
}
