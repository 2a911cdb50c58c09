//! A release's audience: the machines that it is for, by their labels, whether they are enrolled today or join later.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::census::{Census, Enrolment, Labels, Member};

/// Which members of the census a rollout is for; an empty list stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Select {
    pub zones: Vec<String>,
    pub rings: Vec<String>,
    pub classes: Vec<String>,
}

/// A zone, a ring and a class. `None` is a label that no list names.
pub(crate) type LabelNames<'a> = [Option<&'a str>; 3];

impl Select {
    fn lists(&self) -> [&[String]; 3] {
        [&self.zones, &self.rings, &self.classes]
    }

    pub fn is_everybody(&self) -> bool {
        self.lists().iter().all(|list| list.is_empty())
    }

    pub(crate) fn contains(&self, names: LabelNames<'_>) -> bool {
        self.lists().into_iter().zip(names).all(|(list, label)| {
            list.is_empty() || label.is_some_and(|label| list.iter().any(|listed| listed == label))
        })
    }

    /// Whether it is for any machine of that ring.
    pub(crate) fn reaches_ring_of(&self, [_, ring, _]: LabelNames<'_>) -> bool {
        self.rings.is_empty() || self.rings.iter().any(|listed| Some(listed.as_str()) == ring)
    }

    pub fn matches(&self, labels: &Labels) -> bool {
        self.contains([Some(&labels.zone), Some(&labels.ring), Some(&labels.class)])
    }

    pub fn selects(&self, member: &Enrolment) -> bool {
        self.contains([Some(&member.zone), Some(&member.ring), Some(&member.class)])
    }

    pub fn includes(&self, census: &Census, member: &Member) -> bool {
        self.is_everybody() || self.contains(names_in(census, [member.zone, member.ring, member.class]))
    }

    /// Whether every machine that `other` is for is in this audience.
    pub fn covers(&self, other: &Self) -> bool {
        self.lists().into_iter().zip(other.lists()).all(|(wide, narrow)| {
            wide.is_empty() || !narrow.is_empty() && narrow.iter().all(|label| wide.contains(label))
        })
    }

    /// Equal but for the order and repetition of labels.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.covers(other) && other.covers(self)
    }

    /// Whether a machine can be in both audiences.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.lists().into_iter().zip(other.lists()).all(|(one, other)| {
            one.is_empty() || other.is_empty() || one.iter().any(|label| other.contains(label))
        })
    }

    /// The machines that are in both; `None` if there can be none.
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let both = |one: &[String], other: &[String]| -> Vec<String> {
            let first = if one.is_empty() { other } else { one };
            first.iter().filter(|label| other.is_empty() || other.contains(label)).cloned().collect()
        };
        self.overlaps(other).then(|| Self {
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
        labels(&self.zones).all(move |zone| {
            labels(&self.rings).all(|ring| {
                labels(&self.classes).all(|class| others.clone().any(|one| one.contains([zone, ring, class])))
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

    fn audience() -> impl Strategy<Value = Select> {
        let list =
            || prop::collection::vec(prop::sample::select(vec!["a", "b"]).prop_map(String::from), 0..3);
        (list(), list(), list()).prop_map(|(zones, rings, classes)| Select { zones, rings, classes })
    }

    fn machines() -> impl Iterator<Item = Labels> {
        let label = |number: usize| ["a", "b", "unlisted"][number % 3].to_owned();
        (0..27).map(move |n| Labels { zone: label(n), ring: label(n / 3), class: label(n / 9) })
    }

    proptest! {
        #[test]
        fn audiences_compare_as_the_sets_of_their_machines(
            one in audience(),
            others in prop::collection::vec(audience(), 1..6),
        ) {
            let (other, own) = (&others[0], || machines().filter(|labels| one.matches(labels)));
            prop_assert_eq!(other.covers(&one), own().all(|labels| other.matches(&labels)));
            prop_assert_eq!(other.overlaps(&one), own().any(|labels| other.matches(&labels)));
            let both = one.intersection(other);
            for labels in machines() {
                let is_in_both = both.as_ref().is_some_and(|both| both.matches(&labels));
                prop_assert_eq!(is_in_both, one.matches(&labels) && other.matches(&labels));
            }
            let is_covered = own().all(|labels| others.iter().any(|other| other.matches(&labels)));
            prop_assert_eq!(one.is_covered_by(others.iter()), is_covered);
        }
    }
}
