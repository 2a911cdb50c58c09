//! Writes the fleet directory's documents, unless another command has changed them since they were read.
//!
//! The directory is locked only while a plan is applied. So a command that waits for an answer holds up no other.

use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::{FleetDirectory, FleetLock};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;

use super::handover;
use crate::daemon::Daemon;

/// A fleet directory, with what this command has last read or written there.
pub(super) struct Store {
    directory: FleetDirectory,
    pub(super) bundle: FleetBundle,
    pub(super) names: Admitted,
    lock: Option<FleetLock>,
}

impl Store {
    pub(super) fn read(directory: &FleetDirectory) -> Result<Self, Problem> {
        let bundle = directory.read_bundle()?;
        // Machines can be enrolled and retired by their ids even if the names are unreadable.
        let names = Admitted::read(directory).unwrap_or_default();
        Ok(Self { directory: directory.clone(), bundle, names, lock: None })
    }

    /// Keeps other commands out until this is dropped. Fails if one has changed the documents since they were read, since
    /// a change that rests on those would fork the chain.
    pub(super) fn lock(&mut self) -> Result<(), Problem> {
        if self.lock.is_some() {
            return Ok(());
        }
        let lock = self.directory.lock()?;
        let now = Self::read(&self.directory)?;
        if !have_same_documents(&self.bundle, &now.bundle) || !have_same_records(&self.names, &now.names) {
            let what = format!("cannot change {}", self.directory.path().display());
            return Err(Problem::local(
                what,
                "another swell has changed it meanwhile",
                "run the command again",
            ));
        }
        self.lock = Some(lock);
        Ok(())
    }

    pub(super) fn write(&mut self, bundle: &FleetBundle) -> Result<(), Problem> {
        self.lock()?;
        bundle.write(&self.directory.bundle_path())?;
        self.bundle = bundle.clone();
        Ok(())
    }

    /// Writes a bundle with a new member list and the record of its machines, and then hands it to the agent.
    pub(super) fn commit(
        &mut self,
        bundle: &FleetBundle,
        names: &Admitted,
        daemon: Option<&Daemon>,
    ) -> Result<(), Problem> {
        self.write(bundle)?;
        if !have_same_records(&self.names, names) {
            names.write(&self.directory)?;
            self.names = names.clone();
        }
        match daemon {
            Some(daemon) => handover::submit(daemon, bundle),
            None => Ok(()),
        }
    }
}

fn have_same_documents(bundle: &FleetBundle, other: &FleetBundle) -> bool {
    bundle.encode() == other.encode() && bundle.encode_inventory() == other.encode_inventory()
}

fn have_same_records(names: &Admitted, other: &Admitted) -> bool {
    serde_json::json!(names) == serde_json::json!(other)
}

#[cfg(test)]
mod tests {
    use groundswell_release::testing::{census_of, small_fleet};

    use super::*;

    #[test]
    fn a_reader_holds_up_nobody_and_overwrites_no_later_change() {
        let folder = tempfile::tempdir().unwrap();
        let directory = FleetDirectory::at(folder.path());
        let (keys, before) = small_fleet();
        before.write(&directory.bundle_path()).unwrap();
        let mut after = before.clone();
        after.add(census_of(&before, &keys, &[1, 2])).unwrap();

        let mut slow = Store::read(&directory).unwrap();
        let mut quick = Store::read(&directory).unwrap();
        quick.write(&after).unwrap();
        assert_eq!(slow.write(&before).unwrap_err().why, "another swell is changing it");
        drop(quick);
        assert_eq!(slow.write(&before).unwrap_err().why, "another swell has changed it meanwhile");
        assert_eq!(directory.read_bundle().unwrap().encode(), after.encode());
    }
}
