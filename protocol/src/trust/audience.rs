//! A release's audience: the machines that it is for, by their labels, whether they are enrolled today or join later.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::census::{Census, Enrolment, Labels, Member};
use super::inventory::is_label_key;
use super::left_out::MemberSet;
use super::names::is_label;
use crate::bounds::{AUDIENCE_LABELS_MAX, MANIFEST_LIST_MAX};

/// Which members of the census a rollout is for; an empty list stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Select {
    pub zones: Vec<String>,
    pub rings: Vec<String>,
    pub classes: Vec<String>,
    /// Own labels, as the inventory gives them. A machine needs one of the values of each key.
    #[wincode(skip)]
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, Vec<String>>,
}

/// Who had an audience's own labels when a release was built. The inventory changes, and a rollout's members must not.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Labelled {
    /// The inventory's rank. A node accepts the release only with this inventory or a later one.
    pub inventory: u64,
    /// Indexes in the release's census.
    pub members: MemberSet,
}

impl Labelled {
    /// `None` for an audience without own labels.
    pub fn of(audience: &Select, census: &Census) -> Option<Self> {
        let chosen = census.members.iter().enumerate().filter(|(_, one)| audience.includes(census, one));
        (!audience.labels.is_empty()).then(|| Self {
            inventory: census.inventory.as_ref().map_or(0, |inventory| inventory.rank()),
            members: chosen.map(|(index, _)| index).collect(),
        })
    }
}

/// A zone, a ring and a class. `None` is a label that no list names.
pub(crate) type LabelNames<'a> = [Option<&'a str>; 3];

impl Select {
    fn lists(&self) -> [&[String]; 3] {
        [&self.zones, &self.rings, &self.classes]
    }

    pub fn is_everybody(&self) -> bool {
        self.lists().iter().all(|list| list.is_empty()) && self.labels.is_empty()
    }

    /// Whether no machine outside these rings can ever be in it.
    pub fn stays_within(&self, rings: &[String]) -> bool {
        !self.rings.is_empty() && self.rings.iter().all(|ring| rings.contains(ring))
    }

    pub(crate) fn is_valid(&self) -> bool {
        let are_labels =
            |list: &[String]| list.len() <= MANIFEST_LIST_MAX && list.iter().all(|one| is_label(one));
        self.lists().into_iter().all(are_labels)
            && self.labels.values().map(Vec::len).sum::<usize>() <= AUDIENCE_LABELS_MAX
            && self
                .labels
                .iter()
                .all(|(key, values)| is_label_key(key) && !values.is_empty() && are_labels(values))
    }

    /// Whether a machine with these own labels has those that it asks for.
    fn accepts<'a>(&self, own: &(impl Iterator<Item = (&'a String, &'a String)> + Clone)) -> bool {
        self.labels.iter().all(|(key, values)| own.clone().any(|own| own.0 == key && values.contains(own.1)))
    }

    /// Whether it asks no more of own labels than `other` does.
    pub(crate) fn covers_own_labels_of(&self, other: &Self) -> bool {
        self.labels.iter().all(|(key, wide)| {
            other.labels.get(key).is_some_and(|narrow| narrow.iter().all(|value| wide.contains(value)))
        })
    }

    /// By zone, ring and class alone.
    pub(crate) fn contains(&self, names: LabelNames<'_>) -> bool {
        self.lists().into_iter().zip(names).all(|(list, label)| {
            list.is_empty() || label.is_some_and(|label| list.iter().any(|listed| listed == label))
        })
    }

    /// Whether it is for any machine of that ring.
    pub(crate) fn reaches_ring_of(&self, [_, ring, _]: LabelNames<'_>) -> bool {
        self.rings.is_empty() || self.rings.iter().any(|listed| Some(listed.as_str()) == ring)
    }

    pub fn shares_ring_with(&self, other: &Self) -> bool {
        self.rings.is_empty()
            || other.rings.is_empty()
            || self.rings.iter().any(|ring| other.rings.contains(ring))
    }

    /// By zone, ring and class alone.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.contains([Some(&labels.zone), Some(&labels.ring), Some(&labels.class)])
    }

    pub fn selects(&self, member: &Enrolment) -> bool {
        self.contains([Some(&member.zone), Some(&member.ring), Some(&member.class)])
            && self.accepts(&member.description.labels.iter())
    }

    /// Own labels count as far as the census is joined with an inventory.
    pub fn includes(&self, census: &Census, member: &Member) -> bool {
        let own = || census.inventory.as_ref().map_or(&[][..], |inventory| inventory.labels(&member.node));
        self.is_everybody()
            || self.contains(names_in(census, [member.zone, member.ring, member.class]))
                && (self.labels.is_empty() || self.accepts(&own().iter().map(|(key, value)| (key, value))))
    }

    /// Whether every machine that `other` is for is in this audience.
    pub fn covers(&self, other: &Self) -> bool {
        self.lists().into_iter().zip(other.lists()).all(|(wide, narrow)| {
            wide.is_empty() || !narrow.is_empty() && narrow.iter().all(|label| wide.contains(label))
        }) && self.covers_own_labels_of(other)
    }

    /// Equal but for the order and repetition of labels.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.covers(other) && other.covers(self)
    }

    /// Whether a machine can be in both audiences.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.lists().into_iter().zip(other.lists()).all(|(one, other)| {
            one.is_empty() || other.is_empty() || one.iter().any(|label| other.contains(label))
        }) && self.labels.iter().all(|(key, one)| {
            other.labels.get(key).is_none_or(|other| one.iter().any(|value| other.contains(value)))
        })
    }

    /// The machines that are in both; `None` if there can be none.
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let both = |one: &[String], other: &[String]| -> Vec<String> {
            let first = if one.is_empty() { other } else { one };
            first.iter().filter(|label| other.is_empty() || other.contains(label)).cloned().collect()
        };
        let mut labels = self.labels.clone();
        for (key, values) in &other.labels {
            let own = labels.entry(key.clone()).or_default();
            *own = both(own, values);
        }
        self.overlaps(other).then(|| Self {
            labels,
            zones: both(&self.zones, &other.zones),
            rings: both(&self.rings, &other.rings),
            classes: both(&self.classes, &other.classes),
        })
    }

    /// Whether every machine that it is for is in one of `others`.
    pub fn is_covered_by<'a>(&self, others: impl Iterator<Item = &'a Self> + Clone) -> bool {
        // Where it names no label, an unlisted one stands for all: only an empty list contains that.
        fn labels(list: &[String]) -> impl Iterator<Item = Option<&str>> {
            list.iter().map(|label| Some(label.as_str())).chain(list.is_empty().then_some(None))
        }
        // A machine that has no further own labels is the hardest to cover.
        let mut combinations = vec![Vec::new()];
        for (key, values) in &self.labels {
            let extended = |own: &Vec<_>| {
                values.iter().map(|value| [own, &[(key, value)][..]].concat()).collect::<Vec<_>>()
            };
            combinations = combinations.iter().flat_map(extended).collect();
        }
        combinations.iter().all(move |own| {
            let others = others.clone().filter(|one| one.accepts(&own.iter().copied()));
            labels(&self.zones).all(|zone| {
                labels(&self.rings).all(|ring| {
                    labels(&self.classes)
                        .all(|class| others.clone().any(|one| one.contains([zone, ring, class])))
                })
            })
        })
    }
}

/// Spells out a member's indexes of zone, ring and class.
pub(crate) fn names_in(census: &Census, [zone, ring, class]: [u16; 3]) -> LabelNames<'_> {
    [(&census.zones, zone), (&census.rings, ring), (&census.classes, class)]
        .map(|(labels, index)| labels.get(usize::from(index)).map(String::as_str))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::identity::PublicKey;
    use crate::trust::inventory::Description;

    fn audience() -> impl Strategy<Value = Select> {
        let list =
            || prop::collection::vec(prop::sample::select(vec!["a", "b"]).prop_map(String::from), 0..3);
        (list(), list(), list(), list(), list()).prop_map(|(zones, rings, classes, gpu, team)| {
            let own = [("gpu".to_owned(), gpu), ("team".to_owned(), team)];
            Select {
                zones,
                rings,
                classes,
                labels: own.into_iter().filter(|(_, all)| !all.is_empty()).collect(),
            }
        })
    }

    fn machines() -> impl Iterator<Item = Enrolment> {
        let label = |number: usize| ["a", "b", "unlisted"][number % 3].to_owned();
        (0..243).map(move |n| Enrolment {
            node: PublicKey([0; 32]),
            zone: label(n),
            ring: label(n / 3),
            class: label(n / 9),
            elector: true,
            description: Description {
                name: None,
                labels: [("gpu".to_owned(), label(n / 27)), ("team".to_owned(), label(n / 81))].into(),
            },
        })
    }

    proptest! {
        #[test]
        fn audiences_compare_as_the_sets_of_their_machines(
            one in audience(),
            others in prop::collection::vec(audience(), 1..6),
        ) {
            let other = &others[0];
            let own = || machines().filter(|labels| one.selects(labels));
            prop_assert_eq!(other.covers(&one), own().all(|labels| other.selects(&labels)));
            prop_assert_eq!(other.overlaps(&one), own().any(|labels| other.selects(&labels)));
            let both = one.intersection(other);
            for labels in machines() {
                let is_in_both = both.as_ref().is_some_and(|both| both.selects(&labels));
                prop_assert_eq!(is_in_both, one.selects(&labels) && other.selects(&labels));
            }
            let is_covered = own().all(|labels| others.iter().any(|other| other.selects(&labels)));
            prop_assert_eq!(one.is_covered_by(others.iter()), is_covered);
        }
    }
}
