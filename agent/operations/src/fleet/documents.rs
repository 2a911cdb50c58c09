//! Adds the documents and names of a backup or of an agent to a fleet directory. That never goes back to earlier ones.

use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;

use super::member_list::members_of;

pub struct Documents {
    pub bundle: FleetBundle,
    pub names: Admitted,
}

impl Documents {
    /// Returns what the directory would have with these. It writes nothing.
    pub(crate) fn added_to(&self, directory: &FleetDirectory) -> Result<Self, Problem> {
        let own =
            if directory.bundle_path().exists() { directory.read_bundle()? } else { self.bundle.clone() };
        let bundle = own.newer_of(&self.bundle).map_err(|why| {
            Problem::refused(
                format!("cannot restore into {}", directory.path().display()),
                why,
                "name another --dir",
            )
        })?;
        let mut names = Admitted::read(directory)?;
        names.merge(&self.names);
        Ok(Self { names: names.with_names_of(&members_of(&bundle)), bundle })
    }

    /// Adds them to the directory, which is made if it is missing.
    pub fn write(&self, directory: &FleetDirectory) -> Result<(), Problem> {
        std::fs::create_dir_all(directory.path())
            .map_err(|error| Problem::writing(directory.path(), &error))?;
        let _lock = directory.lock()?;
        let Self { bundle, names } = self.added_to(directory)?;
        names.write(directory)?;
        bundle.write(&directory.bundle_path())
    }
}
