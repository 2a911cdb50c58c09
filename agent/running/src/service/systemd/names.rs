//! The names of a component's units: `swell-COMPONENT-LABEL-NUMBER[.TAG].TYPE`.
//!
//! A label has no dash, so a name belongs to exactly one component. It is a version, or a role and a name with a colon
//! between them. The tag tells the agents of one machine apart.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

const USUAL_DATA: &str = "/var/lib/groundswell";
const TAG_LENGTH: usize = 8;
const LABEL_MAX: usize = 64;

/// The part of a unit's name that says what it runs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Label<'a> {
    /// An instance of this version.
    Version(&'a str),
    /// A role and a name, as in `hook:before_switch` or `port:http`.
    Role(&'static str, &'a str),
}

/// Makes and recognises the names of one component's units.
#[derive(Clone, Debug)]
pub(super) struct Names {
    pub(super) component: String,
    /// A hash of the data folder's path, unless that is the usual one.
    tag: Option<String>,
}

impl Names {
    pub(super) fn new(component: &str, data: &Path) -> Self {
        let data: PathBuf = std::path::absolute(data).as_deref().unwrap_or(data).components().collect();
        let tag = (data != Path::new(USUAL_DATA))
            .then(|| blake3::hash(data.as_os_str().as_bytes()).to_hex()[..TAG_LENGTH].to_owned());
        Self { component: component.to_owned(), tag }
    }

    fn tag_after(&self, separator: char) -> String {
        self.tag.as_ref().map(|tag| format!("{separator}{tag}")).unwrap_or_default()
    }

    pub(super) fn unit(&self, label: Label<'_>, number: u64, extension: &str) -> String {
        let label = match label {
            Label::Version(version) => sanitise(version),
            Label::Role(role, name) => format!("{role}:{}", sanitise(name)),
        };
        format!("swell-{}-{label}-{number}{}.{extension}", self.component, self.tag_after('.'))
    }

    /// Returns a name without label and number, for a unit of which there is only one.
    pub(super) fn only_unit(&self, extension: &str) -> String {
        format!("swell-{}{}.{extension}", self.component, self.tag_after('.'))
    }

    /// The label and the rest of the name, if the unit is this component's.
    fn split<'a>(&self, unit: &'a str) -> Option<(&'a str, &'a str)> {
        let (label, rest) =
            unit.strip_prefix("swell-")?.strip_prefix(&self.component)?.strip_prefix('-')?.split_once('-')?;
        let stem = rest.strip_suffix(".service").or_else(|| rest.strip_suffix(".socket"))?;
        stem.strip_suffix(&self.tag_after('.'))?.parse::<u64>().ok()?;
        label.chars().all(|c| is_plain(c) || c == ':').then_some((label, rest))
    }

    pub(super) fn owns(&self, unit: &str) -> bool {
        self.split(unit).is_some()
    }

    pub(super) fn is_instance(&self, unit: &str) -> bool {
        self.split(unit).is_some_and(|(label, _)| !label.contains(':'))
    }

    /// The unit that comes and goes with this one: a socket's placeholder, or an instance's pause.
    pub(super) fn companion(&self, unit: &str) -> Option<String> {
        if let Some(stem) = unit.strip_suffix(".socket") {
            return Some(format!("{stem}.service"));
        }
        if !self.is_instance(unit) {
            return None;
        }
        let (label, rest) = self.split(unit)?;
        Some(format!("swell-{}-pause:{label}-{rest}", self.component))
    }

    /// Returns the name of the component's slice. Dashes are escaped, since one would nest it in another component's.
    pub(super) fn slice(&self) -> String {
        format!("swell-{}{}.slice", self.component.replace('-', "\\x2d"), self.tag_after(':'))
    }

    pub(super) fn syslog_identifier(&self) -> String {
        format!("swell-{}{}", self.component, self.tag_after(':'))
    }
}

/// The slice that holds all of a component's units.
pub(crate) fn slice_of(component: &str, data: &Path) -> String {
    Names::new(component, data).slice()
}

/// The only component that a unit of this name can belong to. [`Names::owns`] says whether it does.
pub(super) fn component_of(unit: &str) -> Option<&str> {
    unit.strip_prefix("swell-")?.rsplitn(3, '-').nth(2)
}

fn is_plain(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_')
}

fn sanitise(text: &str) -> String {
    text.chars().take(LABEL_MAX).map(|c| if is_plain(c) { c } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_data_folder_gives_no_tag() {
        let names = Names::new("web", Path::new("/var/lib//groundswell/"));
        assert_eq!(names.unit(Label::Version("1.4.0"), 3, "service"), "swell-web-1.4.0-3.service");
        assert_eq!(names.slice(), "swell-web.slice");
        assert!(!names.owns("swell-web-/../x-3.service"));
    }

    #[test]
    fn a_unit_has_one_owner() {
        let of_both_agents =
            |component| [USUAL_DATA, "/srv"].map(|data| Names::new(component, Path::new(data)));
        let all = ["web", "web-1", "web-1-2", "web.1"].map(of_both_agents).concat();
        for owner in &all {
            for version in ["", "1", "1-2", "hook:x", "é/@%"] {
                let unit = owner.unit(Label::Version(version), 2, "service");
                assert!(owner.is_instance(&unit), "{unit}");
                for unit in [owner.companion(&unit).expect("a pause"), unit] {
                    assert_eq!(all.iter().filter(|names| names.owns(&unit)).count(), 1, "{unit}");
                    assert_eq!(component_of(&unit), Some(owner.component.as_str()));
                }
            }
        }
    }
}
