//! Reads what apt and dpkg print in the C locale.

use std::collections::BTreeMap;

use groundswell_api::upgrades::PackageUpdate;

/// What `apt-cache policy` says of one package.
#[derive(Debug, Default)]
pub(super) struct Policy {
    pub(super) installed: Option<String>,
    /// The newest comes first.
    versions: Vec<Version>,
}

#[derive(Debug, Default)]
struct Version {
    name: String,
    is_in_repository: bool,
    is_security: bool,
}

impl Policy {
    pub(super) fn offers(&self, version: &str) -> bool {
        self.versions.iter().any(|known| known.name == version && known.is_in_repository)
    }

    /// An ordinary update may have followed the security fix, and then includes it.
    pub(super) fn has_security_fix_up_to(&self, version: &str) -> bool {
        let reached = self.versions.iter().skip_while(|known| known.name != version);
        reached
            .take_while(|known| Some(&known.name) != self.installed.as_ref())
            .any(|known| known.is_security)
    }

    fn read_line(&mut self, line: &str) {
        const VERSION_INDENT: usize = 5;
        let indent = line.len() - line.trim_start_matches([' ', '*']).len();
        let words = Vec::from_iter(line[indent..].split_whitespace());
        match words[..] {
            ["Installed:", version] if version != "(none)" => self.installed = Some(version.to_owned()),
            [version, ..] if indent == VERSION_INDENT => {
                self.versions.push(Version { name: version.to_owned(), ..Version::default() });
            }
            [_priority, _address, suite, ..] => {
                if let Some(version) = self.versions.last_mut() {
                    version.is_in_repository = true;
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

pub(super) fn kept_back(output: &str) -> Vec<String> {
    let mut lines = output.lines().skip_while(|line| *line != "The following packages have been kept back:");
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
    fn a_simulation_has_upgrades_new_packages_and_those_that_stay() {
        let output = "The following packages have been kept back:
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
    }
}
