//! Reads what apt and dpkg print in the C locale.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::upgrades::PackageUpdate;

const ERROR_CHARACTERS_MAX: usize = 200;

/// A repository's address, and a suite of it.
type Source = (String, String);

/// What `apt-get update` could not do.
#[derive(Debug, Default)]
pub(super) struct Failures {
    pub(super) sources: BTreeSet<Source>,
    pub(super) errors: Vec<String>,
}

impl Failures {
    pub(super) fn other(error: String) -> Self {
        Self { sources: BTreeSet::new(), errors: vec![error] }
    }
}

/// What `apt-cache policy` says of one package.
#[derive(Debug, Default)]
pub(super) struct Policy {
    pub(super) installed: Option<String>,
    pub(super) candidate: Option<String>,
    /// The newest comes first.
    versions: Vec<Version>,
}

#[derive(Debug, Default)]
struct Version {
    name: String,
    sources: Vec<Source>,
    is_security: bool,
}

impl Version {
    fn is_cut_off(&self, failures: &Failures) -> bool {
        !self.sources.is_empty() && self.sources.iter().all(|source| failures.sources.contains(source))
    }
}

/// Reads the words with which apt names an index, such as `http://mirror.test/debian` and `trixie/main`.
fn source(address: &str, index: &str) -> Source {
    let suite = index.split_once('/').map_or(index, |(suite, _component)| suite);
    (address.to_owned(), suite.to_owned())
}

impl Policy {
    pub(super) fn offers(&self, version: &str) -> bool {
        self.versions.iter().any(|known| known.name == version && !known.sources.is_empty())
    }

    /// Whether only repositories that fail have this version.
    pub(super) fn is_cut_off(&self, version: &str, failures: &Failures) -> bool {
        self.versions.iter().any(|known| known.name == version && known.is_cut_off(failures))
    }

    /// Returns the newest security fix up to `version` that is not installed, and that a working repository has.
    pub(super) fn reachable_fix_up_to(&self, version: &str, failures: &Failures) -> Option<&str> {
        let fix = self.up_to(version).find(|known| known.is_security && !known.is_cut_off(failures))?;
        Some(&fix.name)
    }

    pub(super) fn has_security_fix_after(&self, version: &str) -> bool {
        self.versions.iter().take_while(|known| known.name != version).any(|known| known.is_security)
    }

    /// An ordinary update may have followed the security fix, and then includes it.
    pub(super) fn has_security_fix_up_to(&self, version: &str) -> bool {
        self.up_to(version).any(|known| known.is_security)
    }

    /// Returns `version`, and those between it and the installed one.
    fn up_to(&self, version: &str) -> impl Iterator<Item = &Version> {
        let reached = self.versions.iter().skip_while(move |known| known.name != version);
        reached.take_while(|known| Some(&known.name) != self.installed.as_ref())
    }

    fn read_line(&mut self, line: &str) {
        const VERSION_INDENT: usize = 5;
        let indent = line.len() - line.trim_start_matches([' ', '*']).len();
        let words = Vec::from_iter(line[indent..].split_whitespace());
        match words[..] {
            ["Installed:", version] if version != "(none)" => self.installed = Some(version.to_owned()),
            ["Candidate:", version] if version != "(none)" => self.candidate = Some(version.to_owned()),
            [version, ..] if indent == VERSION_INDENT => {
                self.versions.push(Version { name: version.to_owned(), ..Version::default() });
            }
            [_priority, address, suite, ..] => {
                if let Some(version) = self.versions.last_mut() {
                    version.sources.push(source(address, suite));
                    version.is_security |= suite.contains("-security");
                }
            }
            _ => {}
        }
    }
}

pub(super) fn policies(output: &str) -> BTreeMap<String, Policy> {
    let mut found: Vec<(String, Policy)> = Vec::new();
    for line in output.lines() {
        if !line.starts_with(' ') {
            found.push((line.trim_end_matches(':').to_owned(), Policy::default()));
        } else if let Some((_, policy)) = found.last_mut() {
            policy.read_line(line);
        }
    }
    found.into_iter().collect()
}

/// Returns what `apt-get --simulate` would install.
pub(super) fn installs(output: &str) -> Vec<PackageUpdate> {
    output.lines().filter_map(install).collect()
}

/// Reads a line such as `Inst libc6 [2.41-11] (2.41-12 Debian:13/stable [amd64])`.
fn install(line: &str) -> Option<PackageUpdate> {
    let (before, after) = line.strip_prefix("Inst ")?.split_once(" (")?;
    let mut words = before.split(' ');
    Some(PackageUpdate {
        name: words.next()?.to_owned(),
        from: words.next().map(|version| version.trim_matches(['[', ']']).to_owned()),
        to: after.split(' ').next()?.to_owned(),
        is_security: false,
    })
}

/// Returns what `apt-get --simulate` would remove.
pub(super) fn removals(output: &str) -> Vec<String> {
    let rests = output.lines().filter_map(|line| line.strip_prefix("Remv ").or(line.strip_prefix("Purg ")));
    rests.filter_map(|rest| rest.split(' ').next()).map(str::to_owned).collect()
}

/// Reads all that a failed `apt-get update` has printed.
pub(super) fn failures(output: &str) -> Failures {
    let shorten = |text: &str| String::from_iter(text.trim().chars().take(ERROR_CHARACTERS_MAX));
    let mut failures = Failures::default();
    let mut lines = output.lines().peekable();
    while let Some(line) = lines.next() {
        let words = Vec::from_iter(line.split(' '));
        let [mark, address, index, ..] = words[..] else { continue };
        if mark.starts_with("Err:") && failures.sources.insert(source(address, index)) {
            let cause = lines.next_if(|next| next.starts_with(' ')).unwrap_or_default();
            failures.errors.push(format!("{address} {index}: {}", shorten(cause)));
        }
    }
    if failures.errors.is_empty() {
        let error = output.lines().find_map(|line| line.strip_prefix("E: "));
        failures.errors.push(shorten(error.unwrap_or("apt gives no reason")));
    }
    failures
}

/// Returns the updates that the distribution does not give to this machine yet.
pub(super) fn phased(output: &str) -> Vec<String> {
    names_under("The following upgrades have been deferred due to phasing:", output)
}

pub(super) fn kept_back(output: &str) -> Vec<String> {
    names_under("The following packages have been kept back:", output)
}

fn names_under(heading: &str, output: &str) -> Vec<String> {
    let mut lines = output.lines().skip_while(|line| *line != heading);
    lines.next();
    lines
        .take_while(|line| line.starts_with(' '))
        .flat_map(str::split_whitespace)
        .map(str::to_owned)
        .collect()
}

/// Returns the configuration files that an administrator has changed, and that the new packages would have replaced.
pub(super) fn kept_files(log: &str) -> Vec<String> {
    let paths = log.lines().filter_map(|line| line.strip_prefix("Configuration file '")?.strip_suffix('\''));
    paths.map(str::to_owned).collect()
}

/// Returns dpkg's first error, whose cause is in the line after it, or else apt's.
pub(super) fn first_error(log: &str) -> Option<String> {
    let mut lines = log.lines();
    if let Some(what) = lines.find_map(|line| line.strip_prefix("dpkg: error processing ")) {
        return Some(format!("{what} {}", lines.next().unwrap_or_default().trim()));
    }
    log.lines().find_map(|line| line.strip_prefix("E: ")).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_counts_as_security_if_it_includes_a_fix_that_is_not_installed() {
        let output = "libssl3:i386:
  Installed: 2
  Candidate: 5
  Version table:
     5 500 (phased 10%)
       1001 http://mirror.test/debian trixie/main i386 Packages
     4 500
        500 http://mirror.test/debian-security trixie-security/main i386 Packages
     3 500
        500 file:/srv/debs ./ Packages
 *** 2 100
        100 /var/lib/dpkg/status
     1 500
        500 http://mirror.test/debian-security trixie-security/main i386 Packages
";
        let policy = &policies(output)["libssl3:i386"];
        assert_eq!(
            ["5", "4", "3"].map(|version| policy.has_security_fix_up_to(version)),
            [true, true, false]
        );
        assert_eq!(["5", "3", "2", "9"].map(|version| policy.offers(version)), [true, true, false, false]);
    }

    #[test]
    fn a_failing_repository_cuts_off_only_its_own_versions() {
        let failures = failures(
            "Hit:1 http://mirror.test/debian trixie-security InRelease
Err:2 http://mirror.test/debian trixie-updates InRelease
  The following signatures couldn't be verified
Err:3 http://vendor.test/apt stable/main amd64 Packages
  404  Not Found
E: Some index files failed to download.
",
        );
        assert_eq!(failures.errors[1], "http://vendor.test/apt stable/main: 404  Not Found");
        let output = "curl:
  Installed: 1
  Candidate: 3
  Version table:
     3 500
        500 http://mirror.test/debian trixie-updates/main amd64 Packages
        500 http://vendor.test/apt stable/main amd64 Packages
     2 500
        500 http://mirror.test/debian trixie-security/main amd64 Packages
 *** 1 100
        100 /var/lib/dpkg/status
";
        let policy = &policies(output)["curl"];
        assert_eq!(
            ["3", "2", "1"].map(|version| policy.is_cut_off(version, &failures)),
            [true, false, false]
        );
        assert_eq!(policy.reachable_fix_up_to("3", &failures), Some("2"));
    }

    #[test]
    fn a_failure_of_no_repository_is_reported_too() {
        assert_eq!(
            failures("Reading package lists...\nE: Could not get lock\n").errors,
            ["Could not get lock"]
        );
        assert_eq!(failures("").errors.len(), 1);
    }

    #[test]
    fn a_simulation_has_upgrades_new_packages_and_those_that_stay() {
        let output = "The following upgrades have been deferred due to phasing:
  vim
The following packages have been kept back:
  curl
  docker.io
The following packages will be upgraded:
  libc6
Inst libc6 [2.41-11] (2.41-12 Debian:13/stable [amd64]) [libc-bin:amd64 ]
Conf libc6 (2.41-12 Debian:13/stable [amd64])
Inst linux-image-6.12 (6.12-1 Debian:13/stable [amd64])
";
        let found = installs(output);
        assert_eq!(
            Vec::from_iter(found.iter().map(ToString::to_string)),
            ["libc6 2.41-12", "linux-image-6.12 6.12-1"]
        );
        assert_eq!([found[0].from.as_deref(), found[1].from.as_deref()], [Some("2.41-11"), None]);
        assert_eq!(kept_back(output), ["curl", "docker.io"]);
        assert_eq!(phased(output), ["vim"]);
    }
}
