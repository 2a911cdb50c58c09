//! What an operator wants changed: from single words, a `.env` file, or values that are read apart.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use groundswell_application::variables::{Change, Wanted};
use groundswell_project::compose::is_password;
use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_settings::folder::FILE_BYTES_MAX;
use groundswell_settings::formats::{Expanded, decode, read_variables};
use groundswell_settings::variables::{check_name, check_value};

use super::UNCHANGED;

/// So many letters and digits in a row are more likely a token than a word.
const TOKEN_BYTES_MIN: usize = 20;
/// These are no passwords under any name, and masking them would make the logs unreadable.
const SWITCHES: [&str; 9] = ["", "0", "1", "true", "false", "yes", "no", "on", "off"];

pub struct Input {
    /// Each is `NAME=VALUE`, or the name of a secret.
    pub words: Vec<String>,
    pub env_file: Option<PathBuf>,
    /// All are secrets.
    pub secret: bool,
    /// None is a secret.
    pub plain: bool,
}

impl Input {
    /// Returns the names that have no value.
    pub fn bare_names(&self) -> Vec<&String> {
        self.words.iter().filter(|word| !word.contains('=')).collect()
    }

    /// `value_of` gets the value of each bare name.
    pub fn read(&self, value_of: impl Fn(&str) -> Result<Vec<u8>, Problem>) -> Result<Change, Problem> {
        let mut given = match &self.env_file {
            Some(path) => read_env_file(path)?,
            None => BTreeMap::new(),
        };
        for (name, value) in self.words.iter().filter_map(|word| word.split_once('=')) {
            given.insert(name.to_owned(), literal(value.to_owned()));
        }
        let bare = self.bare_names();
        for name in given.keys().chain(bare.iter().copied()) {
            check_name(name).map_err(bad_input)?;
        }
        for &name in &bare {
            let text = String::from_utf8(value_of(name)?);
            let text = text.map_err(|_| bad_input(format!("{name} is not text")))?;
            given.insert(name.clone(), literal(text));
        }

        let is_secret = |name: &String| bare.contains(&name) || looks_secret(name, &given[name].text);
        let mut change = Change::default();
        for (name, Expanded { text, sources }) in &given {
            check_value(name, text).map_err(bad_input)?;
            let value = text.clone();
            let wanted = if self.plain || value.is_empty() {
                Wanted::Plain(value)
            } else if self.secret || is_secret(name) || sources.iter().any(is_secret) {
                Wanted::Secret(value)
            } else {
                Wanted::Either(value)
            };
            change.0.insert(name.clone(), wanted);
        }
        Ok(change)
    }
}

fn literal(text: String) -> Expanded {
    Expanded { text, ..Expanded::default() }
}

fn bad_input(why: impl Display) -> Problem {
    Problem::bad_input(UNCHANGED, why, "correct it")
}

fn read_env_file(path: &Path) -> Result<BTreeMap<String, Expanded>, Problem> {
    let unusable = |why: &dyn Display| bad_input(format!("{}: {why}", path.display()));
    let text = decode(&read_bounded(path, FILE_BYTES_MAX)?).map_err(|why| unusable(&why))?;
    read_variables(&text, check_name, &|name| std::env::var(name).ok()).map_err(|why| unusable(&why))
}

fn looks_secret(name: &str, value: &str) -> bool {
    if SWITCHES.iter().any(|word| value.eq_ignore_ascii_case(word)) {
        return false;
    }
    let mut runs = value.split(|letter: char| !letter.is_ascii_alphanumeric());
    is_password(name, value) || runs.any(|run| run.len() >= TOKEN_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_whole_or_refused_with_its_line() {
        let read = |text: &str| read_variables(text, check_name, &|_| None);
        let variables = read("A=0\nA=\"x\\\"\ny\" # note\nB= # none\nC='z'").unwrap();
        assert_eq!(Vec::from_iter(variables.into_values().map(|value| value.text)), ["x\"\ny", "", "z"]);

        for line in [r#"B="{"a":1}""#, r"B='it'\''s'", "B='a'#b'", "B=\"open\nC=\"c\"", "b.c=1"] {
            let why = read(&format!("A=1\n{line}\n")).unwrap_err().to_string();
            assert!(why.starts_with("line 2: "), "{line}: {why}");
        }
        assert!(read("# nothing\n").is_err());
    }

    #[test]
    fn passwords_logins_and_tokens_look_secret() {
        assert!(looks_secret("SECRET_KEY", "abc"));
        assert!(looks_secret("DATABASE_URL", "postgres://shop:abc@db/shop"));
        assert!(looks_secret("HOOK", "https://chat.example/a1b2c3d4e5f6g7h8i9j0k1"));
        assert!(!looks_secret("AUTH_ENABLED", "True"));
        assert!(!looks_secret("REDIS_URL", "redis://db:6379/0"));
    }
}
