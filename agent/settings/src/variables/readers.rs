//! The machines that may read an application's variables, among those that its variables are released to.
//!
//! One audience cannot say "the web servers, and the machines for jobs, but no reserved ones". So a release states its
//! readers apart: in a file for the machines that install it, and in its definition for members that have only the manifest.

use groundswell_protocol::placement::fit::RESERVED_LABEL;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use serde::{Deserialize, Serialize};

use super::plain::Storage;
use super::{base_file, put_file};
use crate::folder::Folder;

const FILE: &str = "readers.json";
/// It is a comment, since older agents refuse keys that they do not know.
const MARK: &str = "# readers: ";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readers(Vec<Group>);

/// The machines that may run one process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Group {
    /// It names no environment, which is the release's to say.
    select: Select,
    /// Replicas run on a reserved machine only if its purpose is among these. Other processes have `None`.
    tolerates: Option<Vec<String>>,
}

impl Group {
    fn includes(&self, machine: &Enrolment) -> bool {
        let purpose = machine.description.labels.get(RESERVED_LABEL);
        self.select.selects(machine) && purpose.is_none_or(|purpose| self.tolerates(purpose))
    }

    fn tolerates(&self, purpose: &String) -> bool {
        self.tolerates.as_ref().is_none_or(|purposes| purposes.contains(purpose))
    }

    fn covers(&self, other: &Self) -> bool {
        let tolerates_as_much = match &other.tolerates {
            Some(purposes) => purposes.iter().all(|purpose| self.tolerates(purpose)),
            None => self.tolerates.is_none(),
        };
        tolerates_as_much && self.select.covers(&other.select)
    }
}

impl Readers {
    pub fn all_of(audience: &Select) -> Self {
        let mut readers = Self::default();
        readers.add(audience, None);
        readers
    }

    /// A release that states none is readable on all its machines.
    pub fn of_release(manifest: &Manifest) -> Self {
        let definition = manifest.definition.as_deref().unwrap_or_default();
        match definition.lines().find_map(|line| line.strip_prefix(MARK)) {
            Some(text) => serde_json::from_str(text).unwrap_or_default(),
            None => Self::all_of(&manifest.select),
        }
    }

    pub fn of_folder(folder: &Folder) -> Option<Self> {
        Some(serde_json::from_slice(&base_file(folder, FILE)?.bytes).unwrap_or_default())
    }

    pub fn add(&mut self, audience: &Select, tolerates: Option<Vec<String>>) {
        let group = Group { select: Select { rings: Vec::new(), ..audience.clone() }, tolerates };
        if !self.0.iter().any(|known| known.covers(&group)) {
            self.0.retain(|known| !group.covers(known));
            self.0.push(group);
        }
    }

    /// The machine's environment is not looked at.
    pub fn include(&self, machine: &Enrolment) -> bool {
        self.0.iter().any(|group| group.includes(machine))
    }

    /// Whether all of `other` are among these, including machines that join later.
    pub fn cover(&self, other: &Self) -> bool {
        other.0.iter().all(|narrow| self.0.iter().any(|wide| wide.covers(narrow)))
    }

    pub fn audiences(&self) -> impl Iterator<Item = &Select> {
        self.0.iter().map(|group| &group.select)
    }

    pub fn write_to(&self, folder: &mut Folder) {
        put_file(folder, FILE.to_owned(), self.to_json().into_bytes());
    }

    /// Returns the definition of a release of variables with these readers.
    pub fn definition(&self, storage: Storage) -> String {
        format!("kind = \"config\"\n{MARK}{}\n{}", self.to_json(), storage.mark())
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("BUG: readers are plain data")
    }
}
