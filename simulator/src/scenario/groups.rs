//! Groups of machines that share a zone, ring, hardware class and elector flag.

use groundswell_protocol::trust::manifest::Select;
use serde::{Deserialize, Serialize};

use super::Scenario;

/// Without groups, machines are assigned round-robin to this many zones.
const DEFAULT_ZONES: u32 = 4;
pub(super) const GROUPS_MAX: usize = 4_096;

/// Machines with the same labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Group {
    /// Scaled in proportion if the fleet has a different size.
    pub nodes: u32,
    /// Failure domain: a rack, a site, a region.
    #[serde(default = "usual_zone")]
    pub zone: String,
    /// Environment.
    #[serde(default = "usual_ring")]
    pub ring: String,
    /// Hardware class.
    #[serde(default = "usual_class")]
    pub class: String,
    /// Whether they may sit on juries.
    #[serde(default = "super::yes", skip_serializing_if = "Clone::clone")]
    pub elector: bool,
}

fn usual_zone() -> String {
    "zone-0".to_owned()
}

fn usual_ring() -> String {
    "production".to_owned()
}

fn usual_class() -> String {
    "server".to_owned()
}

impl Group {
    pub fn is_in(&self, audience: &Select) -> bool {
        [(&audience.zones, &self.zone), (&audience.rings, &self.ring), (&audience.classes, &self.class)]
            .iter()
            .all(|(listed, label)| listed.is_empty() || listed.contains(label))
            && audience.labels.is_empty()
    }

    /// So many machines, evenly over the default zones.
    pub fn spread(nodes: u32) -> Vec<Self> {
        let of_zone =
            |zone: u32| Self { nodes: (nodes - zone).div_ceil(DEFAULT_ZONES), ..Self::default_for(zone) };
        (0..nodes.min(DEFAULT_ZONES)).map(of_zone).collect()
    }

    /// The labels of a machine in a fleet without groups.
    pub fn default_for(index: u32) -> Self {
        Self {
            nodes: 1,
            zone: format!("zone-{}", index % DEFAULT_ZONES),
            ring: usual_ring(),
            class: usual_class(),
            elector: true,
        }
    }
}

impl Scenario {
    /// The group of each machine, by index. A fleet without groups has one class and four zones.
    pub fn labels(&self) -> Vec<Group> {
        let total: u64 = self.groups.iter().map(|group| u64::from(group.nodes)).sum();
        (0..self.nodes)
            .map(|index| {
                let along = u64::from(index) * total / u64::from(self.nodes);
                let mut before = 0;
                let group = self.groups.iter().find(|group| {
                    before += u64::from(group.nodes);
                    along < before
                });
                group.cloned().unwrap_or_else(|| Group::default_for(index))
            })
            .collect()
    }

    /// Zone names, in order of first appearance.
    pub fn zones(&self) -> Vec<String> {
        if self.groups.is_empty() {
            return (0..DEFAULT_ZONES).map(|zone| format!("zone-{zone}")).collect();
        }
        distinct(self.groups.iter().map(|group| &group.zone))
    }

    /// Ring names, in order of first appearance.
    pub fn rings(&self) -> Vec<String> {
        if self.groups.is_empty() {
            return vec![usual_ring()];
        }
        distinct(self.groups.iter().map(|group| &group.ring))
    }
}

fn distinct<'a>(labels: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    labels.filter(|label| seen.insert(*label)).cloned().collect()
}
