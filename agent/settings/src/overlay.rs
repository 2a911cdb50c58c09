//! Overlays: the folders whose files apply only to some machines.

use std::fmt;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::encryption::envelope::Audience;

pub const FOLDER: &str = "overlays";

/// Which machines a file is for. The variants are in the order in which they apply, so later ones win.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overlay {
    /// The files outside `overlays`.
    #[default]
    Base,
    /// A ring of the census.
    Environment(String),
    Zone(String),
    Class(String),
    /// A node's id. In the operators' folder also its beginning, or the machine's name.
    Machine(String),
}

/// What decides the overlays that a machine gets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    pub node: Option<NodeId>,
    pub labels: Labels,
}

/// Why a file cannot have its path in a folder.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error(
        "an overlay's files are in overlays/KIND/NAME/, where KIND is environment, zone, class or machine"
    )]
    NoOverlay,
    #[error("{other} is for the same machines")]
    Taken { other: String },
}

impl Machine {
    /// Returns the overlays that would apply to it, in their order.
    pub fn overlays(&self) -> Vec<Overlay> {
        let Labels { zone, ring, class } = self.labels.clone();
        let by_label =
            [Overlay::Base, Overlay::Environment(ring), Overlay::Zone(zone), Overlay::Class(class)];
        by_label.into_iter().chain(self.node.map(|node| Overlay::Machine(node.to_string()))).collect()
    }
}

impl Overlay {
    /// Splits a path into its overlay and the path inside that.
    pub fn split(path: &str) -> Result<(Self, &str), PathError> {
        let parts: Vec<&str> = path.splitn(4, '/').collect();
        let overlay = match parts[..] {
            [FOLDER, "environment" | "ring", name, _] => Self::Environment(name.to_owned()),
            [FOLDER, "zone", name, _] => Self::Zone(name.to_owned()),
            [FOLDER, "class", name, _] => Self::Class(name.to_owned()),
            [FOLDER, "machine", name, _] => Self::Machine(name.to_owned()),
            [FOLDER, ..] => return Err(PathError::NoOverlay),
            _ => return Ok((Self::Base, path)),
        };
        Ok((overlay, parts[3]))
    }

    /// Returns its kind and its name, as in `overlays/KIND/NAME`.
    pub fn label(&self) -> Option<(&'static str, &str)> {
        match self {
            Self::Base => None,
            Self::Environment(name) => Some(("environment", name)),
            Self::Zone(name) => Some(("zone", name)),
            Self::Class(name) => Some(("class", name)),
            Self::Machine(name) => Some(("machine", name)),
        }
    }

    /// Returns the path of one of its files, from the top of the folder.
    pub fn path(&self, file: &str) -> String {
        self.label().map_or_else(|| file.to_owned(), |(kind, name)| format!("{FOLDER}/{kind}/{name}/{file}"))
    }

    /// Returns who may read its secrets: those of its machines that `select` chooses. Returns `None` for a machine
    /// that is not named by its whole id.
    pub fn audience(&self, select: &Select) -> Option<Audience> {
        let mut own = Select::default();
        let mut only = None;
        match self {
            Self::Base => {}
            Self::Environment(name) => own.rings.push(name.clone()),
            Self::Zone(name) => own.zones.push(name.clone()),
            Self::Class(name) => own.classes.push(name.clone()),
            Self::Machine(id) => only = Some(id.parse().ok()?),
        }
        Some(Audience { selects: vec![select.clone(), own], only })
    }
}

impl fmt::Display for Overlay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.label()) {
            (Self::Machine(id), _) if id.parse::<NodeId>().is_ok() => write!(f, "machine {id:.8}"),
            (_, Some((kind, name))) => write!(f, "{kind} {name}"),
            (_, None) => f.write_str("all machines"),
        }
    }
}
