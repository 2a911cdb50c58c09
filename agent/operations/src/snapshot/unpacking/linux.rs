//! Turns a copy into a snapshot in a temporary directory, and exports that.

#![cfg(target_os = "linux")]

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use groundswell_api::calls::tar::Contents;
use groundswell_release::disk::parent;
use groundswell_release::problem::Problem;
use groundswell_release::unfinished;
use groundswell_state::copies::fetching::unpack;
use groundswell_state::copies::store::{Source, TransferError, transfer};
use groundswell_state::copies::{CopyError, CopyStore};
use groundswell_state::snapshots::{Place, SnapshotError, Snapshots};
use tempfile::TempDir;

use crate::backups::copy_error;
use crate::transit::destination::{Destination, Output};
use crate::transit::stream::alert_of_lacks;

const WHAT: &str = "nothing was written";

impl super::Unpacking<'_> {
    /// Fetches the copy from the first of `sources` that has it intact, and writes it to `destination`.
    pub(in crate::snapshot) fn write(
        &self,
        sources: &[&dyn Source],
        destination: Destination,
    ) -> Result<Contents, Problem> {
        let (scratch, _lock) = self.scratch()?;
        let copies = scratch.path().join("copies");
        let store = CopyStore::new(copies.clone(), None);
        self.fetch(sources, &store).map_err(|error| copy_error(WHAT, error))?;

        let _spinner = self.context.observer.spinner("unpacking");
        // No path of the copy is opened here, so all are allowed.
        let everywhere = [PathBuf::from("/")];
        let id = unpack(scratch.path(), self.copy, &store, &self.cipher, &everywhere)
            .map_err(|error| copy_error(WHAT, error))?;
        // This only frees space sooner.
        let _ = fs::remove_dir_all(copies);

        let component = self.copy.head.component.as_str();
        let snapshots = Snapshots::new(scratch.path(), component);
        let no_such_part = |why: String| Problem::not_found(WHAT, why, "check --volume or --folder");
        let place = Place::find(&scratch.path().join("state").join(component), &everywhere, self.scope)
            .map_err(|error| no_such_part(error.to_string()))?;
        let contents = snapshots.contents(id, &place).map_err(|error| no_such_part(error.to_string()))?;
        alert_of_lacks(&contents, self.context);
        write_snapshot(&snapshots, id, &place, destination)?;
        Ok(contents)
    }

    /// Creates a private directory on the disk that is to get the files. It is in use while the file is open.
    fn scratch(&self) -> Result<(TempDir, File), Problem> {
        let beside = match self.output {
            Output::Pipe(_) => Path::new("/var/tmp"),
            Output::Path(path) => parent(path),
        };
        let failed = |error: io::Error| Problem::writing(beside, &error);
        let (scratch, lock) = unfinished::folder(&beside.canonicalize().map_err(failed)?).map_err(failed)?;
        fs::set_permissions(scratch.path(), Permissions::from_mode(0o700)).map_err(failed)?;
        Ok((scratch, lock))
    }

    fn fetch(&self, sources: &[&dyn Source], store: &CopyStore) -> Result<(), CopyError> {
        let progress = self.context.observer.meter();
        let mut fetched = 0;
        let mut count = |bytes: usize| {
            fetched += bytes as u64;
            progress.set_bytes("fetching", fetched, None);
        };
        let mut outcome = Err(CopyError::DamagedList);
        for source in sources {
            outcome = match transfer(self.copy, *source, store, &mut count) {
                // Verifying removes damaged objects, so the next source is asked only for those.
                Ok(()) => store.verify(&self.copy.head, &self.cipher),
                Err(TransferError::Source(error)) => Err(error),
                Err(TransferError::Target(error)) => return Err(error),
            };
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }
}

fn write_snapshot(
    snapshots: &Snapshots,
    id: u64,
    place: &Place,
    destination: Destination,
) -> Result<(), Problem> {
    let (reader, mut writer) = io::pipe()
        .map_err(|error| Problem::local(WHAT, error.to_string(), "check the limit on open files"))?;
    let (report, outcome) = mpsc::channel();
    std::thread::scope(|scope| {
        // The reader is gone if the destination has failed.
        scope.spawn(move || drop(report.send(snapshots.export_tar(id, place, &mut writer))));
        destination.fill(&mut reader.chain(Ending { outcome, is_whole: false }))
    })
}

/// Ends a stream with its writer's error, so that a part of the files is never taken for all.
struct Ending {
    outcome: mpsc::Receiver<Result<(), SnapshotError>>,
    is_whole: bool,
}

impl Read for Ending {
    fn read(&mut self, _buffer: &mut [u8]) -> io::Result<usize> {
        if !self.is_whole {
            self.outcome.recv().map_err(io::Error::other)?.map_err(io::Error::other)?;
            self.is_whole = true;
        }
        Ok(0)
    }
}
