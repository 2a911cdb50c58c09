//! How needs are written, the order of versions, and cycles of needs.

use std::collections::BTreeSet;

use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::{ComponentName, is_label};

use super::{Definition, Need};

pub(super) const HOW_TO_WRITE: &str = "a need is the least version in quotes, like \"1.4\", or \"*\" for any";
const PRE_RELEASES: [&str; 9] = ["~", "a", "alpha", "b", "beta", "dev", "pre", "rc", "snapshot"];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    PreRelease(String),
    Zero,
    Word(String),
    Number(u128),
}

/// Empty if there is no definition that this program can read.
pub fn needs_of(manifest: &Manifest) -> Vec<Need> {
    let definition = manifest.definition.as_deref().and_then(|text| Definition::parse(text).ok());
    definition.as_ref().map(Definition::all_needs).unwrap_or_default()
}

/// Reads `1.4`, `>= 1.4` or `≥ 1.4`; `None` for `*` or nothing.
pub(super) fn least_version(text: &str) -> Result<Option<String>, String> {
    match text.trim().trim_start_matches(">=").trim_start_matches('≥').trim() {
        "*" | "" => Ok(None),
        least
            if is_label(least)
                && least.contains(char::is_numeric)
                && least.starts_with(char::is_alphanumeric)
                && !least.contains(['*', ',']) =>
        {
            Ok(Some(least.to_owned()))
        }
        other if other.starts_with(['<', '>', '=', '≤', '^', '~', '!']) => {
            Err("a need names only the least version: write \">= 1.4\", or \"*\" for any".to_owned())
        }
        _ => Err(HOW_TO_WRITE.to_owned()),
    }
}

/// Reads `schema >= 12`, `schema 12` or `schema`.
impl std::str::FromStr for Need {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let end = text.find(|letter: char| letter.is_whitespace() || "<>=≥≤!".contains(letter));
        let (name, least) = text.split_at(end.unwrap_or(text.len()));
        let component = ComponentName::new(name).map_err(|error| error.to_string())?;
        Ok(Self { component, min_version: least_version(least)?, optional: false })
    }
}

impl Need {
    pub fn at_least(component: &ComponentName, version: &str) -> Self {
        Self { component: component.clone(), min_version: Some(version.to_owned()), optional: false }
    }

    /// Numbers compare as numbers, a missing one is 0, and `2.0-rc1` comes before `2.0`.
    pub fn accepts(&self, version: &str) -> bool {
        let Some(least) = &self.min_version else { return true };
        let mut least = parts(least);
        let mut found = parts(version);
        let length = least.len().max(found.len());
        least.resize(length, Part::Zero);
        found.resize(length, Part::Zero);
        found >= least
    }
}

fn parts(version: &str) -> Vec<Part> {
    // Without a Debian epoch, a leading v, or what follows a plus sign.
    let version = version.rsplit(':').next().unwrap_or(version).trim_start_matches(['v', 'V']).to_lowercase();
    let letters: Vec<char> = version.chars().take_while(|letter| *letter != '+').collect();
    let runs = letters.chunk_by(|one, next| {
        one.is_ascii_digit() && next.is_ascii_digit() || one.is_alphabetic() && next.is_alphabetic()
    });
    let part = |run: String| match run.parse() {
        Ok(0) => Some(Part::Zero),
        Ok(number) => Some(Part::Number(number)),
        Err(_) if PRE_RELEASES.contains(&run.as_str()) => Some(Part::PreRelease(run)),
        Err(_) => run.starts_with(char::is_alphanumeric).then_some(Part::Word(run)),
    };
    runs.map(String::from_iter).filter_map(part).collect()
}

/// A path from `start` back to itself.
pub fn find_cycle(
    start: &ComponentName,
    needs: impl Fn(&ComponentName) -> Vec<Need>,
) -> Option<Vec<ComponentName>> {
    let mut paths = vec![vec![start.clone()]];
    let mut seen = BTreeSet::new();
    while let Some(path) = paths.pop() {
        for Need { component, .. } in needs(path.last()?) {
            let longer = path.iter().chain([&component]).cloned().collect();
            if component == *start {
                return Some(longer);
            }
            if seen.insert(component) {
                paths.push(longer);
            }
        }
    }
    None
}
