//! The order of versions, and cycles of needs.

use std::collections::BTreeSet;

use groundswell_protocol::trust::names::ComponentName;

use super::Need;

const PRE_RELEASES: [&str; 9] = ["~", "a", "alpha", "b", "beta", "dev", "pre", "rc", "snapshot"];

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    PreRelease(String),
    Zero,
    Word(String),
    Number(u128),
}

impl Need {
    /// Numbers compare as numbers, a missing one is 0, and `2.0-rc1` comes before `2.0`.
    pub fn accepts(&self, version: &str) -> bool {
        let Some(least) = &self.min_version else { return true };
        let (mut least, mut found) = (parts(least), parts(version));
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
    let (mut paths, mut seen) = (vec![vec![start.clone()]], BTreeSet::new());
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
