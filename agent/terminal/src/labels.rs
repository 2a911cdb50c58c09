//! Labels as people write them: `zone=rack-7,team=shop`.

use std::collections::BTreeMap;
use std::str::FromStr;

use groundswell_protocol::trust::census::{Enrolment, Labels};
use groundswell_protocol::trust::inventory::is_label_key;
use groundswell_protocol::trust::names::is_label;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LabelKey {
    Zone,
    Ring,
    Class,
    Own(String),
}

impl FromStr for LabelKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text.trim().to_lowercase().as_str() {
            "zone" | "zones" => Self::Zone,
            "ring" | "rings" | "environment" | "env" => Self::Ring,
            "class" | "classes" => Self::Class,
            own if is_label_key(own) => Self::Own(own.to_owned()),
            _ => {
                return Err(format!(
                    "{text:?} cannot name a label: write 1 to 64 of a-z, 0-9, '-', '_', '.', '/'"
                ));
            }
        })
    }
}

pub fn parse_label(text: &str) -> Result<String, String> {
    Some(text.trim().to_owned())
        .filter(|label| is_label(label))
        .ok_or_else(|| "it must be 1 to 64 bytes without spaces".to_owned())
}

/// `gpu=a100,team=shop`.
pub fn own_labels(machine: &Enrolment) -> String {
    let all: Vec<String> =
        machine.description.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    all.join(",")
}

/// An empty value takes an own label off, and leaves zone, ring and class as they are.
#[derive(Clone, Debug, Default)]
pub struct LabelChanges(BTreeMap<LabelKey, Option<String>>);

impl FromStr for LabelChanges {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let change = |pair: &str| {
            let (key, value) = pair.split_once('=').ok_or("write labels like zone=rack-7,ring=production")?;
            Ok((key.parse()?, (!value.is_empty()).then(|| parse_label(value)).transpose()?))
        };
        let text = text.replace(" = ", "=");
        text.split([',', ';']).flat_map(str::split_whitespace).map(change).collect::<Result<_, _>>().map(Self)
    }
}

impl LabelChanges {
    /// For what a machine asks for itself.
    pub fn parse_without_own(text: &str) -> Result<Self, String> {
        let changes: Self = text.parse()?;
        match changes.0.last_key_value() {
            Some((LabelKey::Own(key), Some(value))) => Err(format!(
                "a machine can ask only for zone, ring and class; give it others with `swell fleet admit MACHINE --labels {key}={value}`"
            )),
            _ => Ok(changes),
        }
    }

    pub fn apply(&self, Labels { zone, ring, class }: &mut Labels) {
        self.apply_to_census([zone, ring, class]);
    }

    fn apply_to_census(&self, labels: [&mut String; 3]) {
        for (label, key) in labels.into_iter().zip([LabelKey::Zone, LabelKey::Ring, LabelKey::Class]) {
            if let Some(Some(change)) = self.0.get(&key) {
                label.clone_from(change);
            }
        }
    }

    pub fn apply_to_member(&self, Enrolment { zone, ring, class, description, .. }: &mut Enrolment) {
        self.apply_to_census([zone, ring, class]);
        for (key, change) in &self.0 {
            match (key, change) {
                (LabelKey::Own(key), Some(value)) => {
                    drop(description.labels.insert(key.clone(), value.clone()));
                }
                (LabelKey::Own(key), None) => drop(description.labels.remove(key)),
                _ => {}
            }
        }
    }
}
