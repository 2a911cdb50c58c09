//! Describes to uv and pip whom packages are installed for.

use std::collections::BTreeMap;

use groundswell_api::calls::Platform;
use groundswell_release::problem::Problem;

use super::programs::Interpreter;
use super::versions::{Version, Wishes, numbers};
use crate::missing_on_machines;

#[derive(Debug)]
pub(super) struct Target {
    pub python: Version,
    /// `None` stands for this computer.
    pub machine: Option<Machine>,
}

#[derive(Debug)]
pub(super) struct Machine {
    pub processor: String,
    pub glibc: Option<u32>,
}

impl Target {
    pub(super) fn this_computer(python: &Interpreter) -> Self {
        Self { python: python.version, machine: None }
    }

    /// Returns the kinds of machine by the name of their packages' folder. Of those that differ only in their glibc or
    /// in Python's patch level, the oldest counts.
    pub(super) fn of_machines(
        platforms: &[Platform],
        wishes: &Wishes,
    ) -> Result<BTreeMap<String, Self>, Problem> {
        let mut oldest_first: Vec<&Platform> = platforms.iter().collect();
        oldest_first.sort_by_key(|platform| platform.glibc);
        let mut kinds = BTreeMap::new();
        for Platform { processor, glibc, python, python_patch, .. } in oldest_first {
            let [major, minor, ..] = numbers(python.as_deref().unwrap_or_default())[..] else {
                return Err(missing_on_machines("python3"));
            };
            let libc = if glibc.is_some() { "glibc" } else { "musl" };
            let machine = Machine { processor: processor.clone(), glibc: *glibc };
            let python = match *python_patch {
                Some(patch) => [major, minor, patch],
                None => wishes.complete(major, minor),
            };
            let folder = format!("{major}.{minor}-{processor}-{libc}");
            let kind = kinds.entry(folder).or_insert(Self { python, machine: Some(machine) });
            kind.python = kind.python.min(python);
        }
        Ok(kinds)
    }

    pub(super) fn full_version(&self) -> String {
        self.python.map(|number| number.to_string()).join(".")
    }

    pub(super) fn describe(&self) -> String {
        let [major, minor, _] = self.python;
        match &self.machine {
            Some(machine) => format!("Python {major}.{minor} on Linux {}", machine.processor),
            None => format!("Python {major}.{minor} on this computer"),
        }
    }

    /// Returns `None` if uv has no name for such a machine.
    pub(super) fn uv_options(&self) -> Option<Vec<String>> {
        let Some(Machine { processor, glibc }) = &self.machine else { return Some(Vec::new()) };
        if !["x86_64", "aarch64"].contains(&processor.as_str()) {
            return None;
        }
        // uv names only some versions of glibc, and wheels for an older one fit too.
        let system = match *glibc {
            None => "unknown-linux-musl".to_owned(),
            Some(0..=16) => return None,
            Some(17..=27) => "manylinux_2_17".to_owned(),
            Some(28..=30) => "manylinux_2_28".to_owned(),
            Some(minor) => format!("manylinux_2_{}", minor.min(40)),
        };
        Some(vec![
            format!("--python-version={}", self.full_version()),
            format!("--python-platform={processor}-{system}"),
        ])
    }

    /// Names each tag of the wheels that the machine can use, the newest first. pip derives no older ones by itself.
    pub(super) fn pip_options(&self) -> Vec<String> {
        let Some(Machine { processor, glibc }) = &self.machine else { return Vec::new() };
        let mut systems = vec!["musllinux_1_2".to_owned(), "musllinux_1_1".to_owned()];
        if let Some(minor) = *glibc {
            systems = (5..=minor.min(99)).rev().map(|version| format!("manylinux_2_{version}")).collect();
            systems.push("manylinux2014".to_owned());
        }
        // What was compiled here has this tag.
        systems.push("linux".to_owned());
        let mut options = vec![format!("--python-version={}", self.full_version())];
        options.extend(systems.iter().map(|system| format!("--platform={system}_{processor}")));
        options
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen_for(patches: &[Option<u32>]) -> Vec<Version> {
        let machine = |patch: &Option<u32>| Platform {
            python: Some("3.11".into()),
            python_patch: *patch,
            ..Platform::default()
        };
        let platforms: Vec<Platform> = patches.iter().map(machine).collect();
        let kinds = Target::of_machines(&platforms, &Wishes::default()).unwrap();
        kinds.values().map(|target| target.python).collect()
    }

    #[test]
    fn packages_are_chosen_for_the_lowest_patch_level_of_the_machines() {
        assert_eq!(chosen_for(&[Some(9), Some(7)]), [[3, 11, 7]]);
        assert_eq!(chosen_for(&[Some(9), None]), [[3, 11, 2]]);
    }
}
