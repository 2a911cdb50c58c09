//! Parses `corpus.toml`, the list of real release pairs that deltas are measured on.

use std::path::PathBuf;

use serde::Deserialize;

use super::kind::FileKind;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;

const CORPUS: &str = include_str!("corpus.toml");

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Corpus {
    pair: Vec<ReleasePair>,
}

/// Two successive releases.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReleasePair {
    pub(super) name: String,
    pub(super) kind: FileKind,
    /// Human-readable description.
    pub(super) what: String,
    #[serde(default)]
    client: Option<PackageClient>,
    #[serde(default)]
    package: Option<String>,
    #[serde(default)]
    take: Option<Extraction>,
    #[serde(default)]
    inside: Option<String>,
    /// Why no package client can download it.
    #[serde(default)]
    not_fetched: Option<String>,
    old: PairSide,
    new: PairSide,
}

/// The old or new release. Unset fields default to the pair's.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PairSide {
    version: String,
    bytes: u64,
    sha256: String,
    #[serde(default)]
    package: Option<String>,
    #[serde(default)]
    inside: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum PackageClient {
    /// `pip download` of a wheel.
    Pip,
    /// `pip download` of the source.
    PipSource,
    /// `npm pack`.
    Npm,
    /// `apt-get download`.
    Apt,
}

/// How the measured file is extracted from its package.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Extraction {
    /// The package file itself.
    Whole,
    /// The package file, decompressed.
    Gunzipped,
    /// The data tar of a Debian package.
    DebTar,
    /// One file inside the package.
    Inside,
}

#[derive(Clone, Debug)]
pub(super) struct CorpusFile {
    /// File name in the cache.
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) sha256: String,
    pub(super) origin: Origin,
}

#[derive(Clone, Debug)]
pub(super) enum Origin {
    Package(PackageFile),
    /// It cannot be downloaded, for this reason.
    NotFetched(String),
}

/// A file in a package.
#[derive(Clone, Debug)]
pub(super) struct PackageFile {
    pub(super) client: PackageClient,
    pub(super) package: String,
    pub(super) version: String,
    pub(super) extraction: Extraction,
    /// Path in the package, for [`Extraction::Inside`]. `*` is a wildcard within one path component.
    pub(super) inside: PathBuf,
}

impl ReleasePair {
    /// The old and the new file.
    pub(super) fn files(&self) -> [CorpusFile; 2] {
        [("old", &self.old), ("new", &self.new)].map(|(end, side)| CorpusFile {
            name: format!("{}.{end}", self.name),
            bytes: side.bytes,
            sha256: side.sha256.clone(),
            origin: self.origin(side),
        })
    }

    fn origin(&self, side: &PairSide) -> Origin {
        if let Some(why) = &self.not_fetched {
            return Origin::NotFetched(why.clone());
        }
        Origin::Package(PackageFile {
            client: self.client.expect("BUG: a corpus entry lacks `client`"),
            package: side
                .package
                .as_ref()
                .or(self.package.as_ref())
                .expect("BUG: a corpus entry lacks `package`")
                .clone(),
            version: side.version.clone(),
            extraction: self.take.expect("BUG: a corpus entry lacks `take`"),
            inside: side.inside.as_ref().or(self.inside.as_ref()).map(PathBuf::from).unwrap_or_default(),
        })
    }
}

/// The pairs named in `only`, or all if it is empty. An unknown name is an error.
pub(super) fn pairs(only: &[String]) -> Result<Vec<ReleasePair>, Problem> {
    let corpus: Corpus = toml::from_str(CORPUS).expect("BUG: corpus.toml is malformed");
    let names: Vec<&str> = corpus.pair.iter().map(|pair| pair.name.as_str()).collect();
    if let Some(unknown) = only.iter().find(|name| !names.contains(&name.as_str())) {
        let todo = nearest(unknown, &names).map_or_else(
            || format!("choose from {}", names.join(", ")),
            |near| format!("did you mean `{near}`?"),
        );
        let what = "cannot choose from the corpus";
        return Err(Problem::usage(what, format!("there is no pair {unknown:?} in it"), todo));
    }
    let chosen = |pair: &ReleasePair| only.is_empty() || only.contains(&pair.name);
    Ok(corpus.pair.into_iter().filter(chosen).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_corpus_entry_is_complete() {
        let pairs = pairs(&[]).expect("the corpus");
        assert!(pairs.len() >= 20);
        for pair in &pairs {
            for wanted in pair.files() {
                assert!(wanted.sha256.len() == 64 && wanted.bytes > 0, "{}", wanted.name);
                if let Origin::Package(origin) = wanted.origin {
                    assert_eq!(
                        origin.extraction == Extraction::Inside,
                        origin.inside.is_relative() && origin.inside.file_name().is_some()
                    );
                }
            }
        }
    }

    #[test]
    fn the_corpus_names_packages_and_no_hosts() {
        for word in ["://", ".org", ".com", ".net"] {
            assert!(!CORPUS.contains(word), "{word}");
        }
    }

    #[test]
    fn unknown_names_get_a_hint() {
        let problem = pairs(&["rufff".to_owned()]).expect_err("unknown");
        assert!(problem.todo.contains("`ruff`"), "{problem}");
        assert_eq!(pairs(&["ruff".to_owned()]).expect("known").len(), 1);
    }
}
