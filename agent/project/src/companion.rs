//! A file that `swell init` copies into a project, and whether the project's copy is still up to date.
//!
//! A copy ends in a stamp: a comment with the digest of the text that was written. So it tells by itself whether it has
//! been edited, and whether its template has changed since. Copies without a stamp are compared with the former texts.

use groundswell_protocol::digest::Digest;
use semver::Version;

const STAMP_START: &str = "# Written by swell ";
const STAMP_END: &str = "Keep this line: `swell init` updates the file by it.";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A file to write with the definition.
#[derive(Clone, Debug)]
pub struct Companion {
    /// Its path within the project.
    pub path: String,
    pub text: String,
    /// What released versions wrote in its place without a stamp.
    pub(crate) former: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It lacks nothing that the template has, whatever its owner has changed.
    Current,
    /// It is an earlier template, so nothing is lost if it is replaced.
    Outdated,
    /// It is an earlier template with its owner's changes.
    OutdatedAndEdited,
}

struct Stamp<'a> {
    version: Version,
    digest: &'a str,
}

impl<'a> Stamp<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (version, rest) = line.strip_prefix(STAMP_START)?.split_once(" (")?;
        let (digest, _) = rest.split_once(')')?;
        Some(Self { version: version.parse().ok()?, digest })
    }

    fn is_from_later_version(&self) -> bool {
        Version::parse(VERSION).is_ok_and(|own| self.version > own)
    }
}

impl Companion {
    /// Returns what to write into the project.
    pub fn stamped(&self) -> String {
        // JSON has no comments, so a change to such a template must add its text to `former`.
        if self.text.starts_with('{') {
            return self.text.clone();
        }
        format!("{}\n{STAMP_START}{VERSION} ({}). {STAMP_END}\n", self.text, digest_of(&self.text))
    }

    pub(crate) fn standing_of(&self, copy: &str) -> Standing {
        let current = digest_of(&self.text);
        let present = digest_of(copy);
        if present == current {
            return Standing::Current;
        }
        if let Some(stamp) = copy.lines().find_map(Stamp::parse) {
            if stamp.digest == current || stamp.is_from_later_version() {
                return Standing::Current;
            }
            return if stamp.digest == present { Standing::Outdated } else { Standing::OutdatedAndEdited };
        }

        let mut superseded = self.former.iter().filter(|text| digest_of(text) != current);
        if superseded.clone().any(|text| digest_of(text) == present) {
            return Standing::Outdated;
        }
        if superseded.any(|text| descends_from(copy, text)) {
            return Standing::OutdatedAndEdited;
        }
        Standing::Current
    }
}

/// Leaves out the stamp, the kind of line ends, and blank lines at the end.
fn digest_of(text: &str) -> String {
    let lines: Vec<&str> = text.lines().filter(|line| Stamp::parse(line).is_none()).collect();
    Digest::of(lines.join("\n").trim_end().as_bytes()).short()
}

/// Whether a file still has half of a template's lines. Otherwise it is its owner's own work under the same name.
fn descends_from(copy: &str, template: &str) -> bool {
    let lines: Vec<&str> = template.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let kept = lines.iter().filter(|line| copy.lines().any(|own| own.trim() == **line)).count();
    kept * 2 >= lines.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "set -eu\nstart\n";
    const NEW: &str = "set -eu\nstart --safely\n";

    fn script(text: &str, former: &[&str]) -> Companion {
        let former = former.iter().map(ToString::to_string).collect();
        Companion { path: "run.sh".to_owned(), text: text.to_owned(), former }
    }

    #[test]
    fn a_copy_tells_whether_it_is_outdated_and_edited_with_any_line_ends() {
        let old = script(OLD, &[]).stamped();
        let new = script(NEW, &[OLD]);
        for (copy, standing) in [
            (new.stamped(), Standing::Current),
            (NEW.to_owned(), Standing::Current),
            (new.stamped() + "mine\n", Standing::Current),
            ("a script of my own\n".to_owned(), Standing::Current),
            (old.clone(), Standing::Outdated),
            (OLD.to_owned(), Standing::Outdated),
            (old.clone() + "mine\n", Standing::OutdatedAndEdited),
            (old.replace("start", "begin"), Standing::OutdatedAndEdited),
            (format!("{OLD}mine\n"), Standing::OutdatedAndEdited),
            (old.replace(VERSION, "1000.0.0"), Standing::Current),
        ] {
            assert_eq!(new.standing_of(&copy), standing, "{copy}");
            assert_eq!(new.standing_of(&copy.replace('\n', "\r\n")), standing, "{copy}");
        }
    }

    #[test]
    fn edits_to_a_template_that_has_not_changed_are_not_outdated() {
        assert_eq!(script(OLD, &[OLD]).standing_of(&format!("{OLD}mine\n")), Standing::Current);
    }
}
