//! Replaces this machine's secrets wherever a program's output is quoted.
//!
//! Mask first, then shorten. Output that was read in part goes through [`mask_cut`].

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, PoisonError, RwLock};
use std::time::SystemTime;

use groundswell_protocol::identity::KeyPair;
use groundswell_release::disk::read_bounded;

use crate::archive::Archive;
use crate::finder::Finder;
#[cfg(target_os = "linux")]
use crate::memory::is_in_memory;
use crate::variables::passwords_in;

const MASK: &str = "[secret]";
/// The limits on the number and the size of known secrets. Beyond either, the half that was opened longest ago is
/// forgotten.
const KNOWN_MAX: usize = 4_096;
const KNOWN_BYTES_MAX: usize = 8 << 20;
pub const SECRET_BYTES_MAX: usize = 1 << 20;

static KNOWN: LazyLock<RwLock<Known>> = LazyLock::new(RwLock::default);
/// The files of `secrets` in agent.toml, and when each was written as it was last read.
static FILES: Mutex<BTreeMap<PathBuf, Option<SystemTime>>> = Mutex::new(BTreeMap::new());

/// The secrets that this machine has opened.
#[derive(Default)]
struct Known {
    /// Their values, the oldest first.
    secrets: VecDeque<Vec<u8>>,
    finder: Finder,
    archive: Option<Archive>,
}

impl Known {
    fn restore(&mut self, archive: Archive) {
        let secrets = archive.read();
        self.archive = Some(archive);
        for secret in secrets {
            self.learn(&secret);
        }
    }

    fn add_to_archive(&self, secret: &[u8]) -> std::io::Result<()> {
        let Some(archive) = &self.archive else { return Ok(()) };
        archive.add(secret)
    }

    fn remove_from_archive(&self, secret: &[u8]) {
        if let Some(archive) = &self.archive {
            archive.remove(secret);
        }
    }

    fn learn(&mut self, secret: &[u8]) {
        match self.secrets.iter().position(|known| known == secret) {
            Some(index) => {
                self.secrets.remove(index);
            }
            None => self.finder.add(secret),
        }
        self.secrets.push_back(secret.to_vec());

        let bytes: usize = self.secrets.iter().map(Vec::len).sum();
        if self.secrets.len() > KNOWN_MAX || bytes > KNOWN_BYTES_MAX {
            let forgotten: Vec<_> = self.secrets.drain(..self.secrets.len() / 2).collect();
            for secret in &forgotten {
                self.remove_from_archive(secret);
            }
            self.finder = Finder::default();
            for secret in &self.secrets {
                self.finder.add(secret);
            }
        }
    }

    fn mask<'a>(&self, text: &'a str, is_cut: bool) -> Cow<'a, str> {
        let mut found = self.finder.find(text.as_bytes(), is_cut);
        if found.is_empty() {
            return text.into();
        }
        // Text may come here twice, and a secret may be a part of the mask.
        found.extend(text.match_indices(MASK).map(|(at, mask)| at..at + mask.len()));
        found.sort_by_key(|secret| secret.start);
        let mut masked = String::new();
        let mut done = 0;
        for secret in found {
            let start = text.floor_char_boundary(secret.start);
            // Ranges that touch or overlap share one mask.
            if start > done || masked.is_empty() {
                masked.extend([&text[done..start], MASK]);
            }
            done = done.max(text.ceil_char_boundary(secret.end));
        }
        (masked + &text[done..]).into()
    }
}

/// Masks what earlier agents in the data folder have learned, and keeps there what this one learns.
pub fn restore(data: &Path, identity: &KeyPair) {
    let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
    known.restore(Archive::new(data, identity));
    // A core dump would hold them.
    #[cfg(target_os = "linux")]
    if !known.secrets.is_empty() {
        let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
    }
}

/// Masks `secret` from now on.
pub fn learn(secret: &[u8]) {
    learn_until_restart(secret);
    let added = KNOWN.read().unwrap_or_else(PoisonError::into_inner).add_to_archive(secret);
    if let Err(error) = added {
        tracing::warn!("A secret cannot be recorded, so old logs may show it after a restart: {error}.");
    }
}

/// Masks from now on what looks like a password in a variable of a definition.
pub fn learn_variable(name: &str, value: &str) {
    for password in passwords_in(name, value) {
        learn(password.as_bytes());
    }
}

/// Lets `value` show again after the next restart, if it was once a masked secret.
pub fn forget_at_restart(value: &[u8]) {
    KNOWN.read().unwrap_or_else(PoisonError::into_inner).remove_from_archive(value);
}

/// Masks `secret` without keeping it on the disk.
pub fn learn_until_restart(secret: &[u8]) {
    KNOWN.write().unwrap_or_else(PoisonError::into_inner).learn(secret);
}

/// Also masks what these files hold, now and after each change.
pub fn follow_files<'a>(paths: impl Iterator<Item = &'a PathBuf>) {
    FILES.lock().unwrap_or_else(PoisonError::into_inner).extend(paths.map(|path| (path.clone(), None)));
    read_changed_files();
}

fn read_changed_files() {
    for (path, written) in FILES.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
        let now = path.metadata().and_then(|found| found.modified()).ok();
        if now != *written
            && let Ok(secret) = read_bounded(path, SECRET_BYTES_MAX)
        {
            // What its owner keeps off the disk stays off it.
            if is_in_memory(path) {
                learn_until_restart(&secret);
            } else {
                learn(&secret);
            }
            *written = now;
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn is_in_memory(_: &Path) -> bool {
    false
}

/// Returns the known secrets that `text` holds as they are.
pub fn known_in(text: &[u8]) -> Vec<Vec<u8>> {
    read_changed_files();
    let text = String::from_utf8_lossy(text);
    let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
    let is_in_text = |secret: &&Vec<u8>| {
        let secret = String::from_utf8_lossy(secret.trim_ascii());
        !secret.is_empty() && text.contains(&*secret)
    };
    known.secrets.iter().filter(is_in_text).cloned().collect()
}

/// Replaces each known secret in `text` by `[secret]`.
pub fn mask(text: &str) -> Cow<'_, str> {
    mask_cut(text, false)
}

/// Does what [`mask`] does. If the text `is_cut` from a longer one, it may begin or end within a secret.
pub fn mask_cut(text: &str, is_cut: bool) -> Cow<'_, str> {
    if text.is_empty() {
        return text.into();
    }
    read_changed_files();
    KNOWN.read().unwrap_or_else(PoisonError::into_inner).mask(text, is_cut)
}

#[cfg(test)]
mod tests {
    use data_encoding::{BASE64, BASE64_MIME, BASE64URL_NOPAD, HEXLOWER};
    use proptest::prelude::*;

    use super::*;

    fn knowing(secrets: &[&str]) -> Known {
        let mut known = Known::default();
        secrets.iter().for_each(|secret| known.learn(secret.as_bytes()));
        known
    }

    #[test]
    fn a_secret_is_masked_with_terminal_codes_in_it() {
        let known = knowing(&["Kq72-xw91", "Zr5\x1b[1m5mt"]);
        for code in [
            "\x1b[0m",
            "\x1b[01;31m\x1b[K",
            "\x1b[38:5:9m",
            "\x1b(B\x1b[m\x0f",
            "\u{9b}1m",
            "\x1b]8;;a\x07",
            "\x1b]8;;\x1b\\",
            r"\u001b[1m",
            r"\033[1m",
            r"\e[1m",
        ] {
            assert_eq!(
                known.mask(&format!("{code}<Kq7{code}2-x{code}w91>"), false),
                format!("{code}<[secret]>")
            );
        }
        assert_eq!(known.mask("Zr55mt Zr5\x1b[1m5mt \x1b[", false), "[secret] [secret] \x1b[");
    }

    #[test]
    fn a_secret_outlasts_a_restart_for_its_own_machine_only() {
        let data = tempfile::tempdir().unwrap();
        let start = |seed: u8| {
            let mut known = Known::default();
            known.restore(Archive::new(data.path(), &KeyPair::from_seed(&[seed; 32])));
            known
        };
        for secret in ["first-Kq72", "second-Zr55", "first-Kq72", "production"] {
            start(1).add_to_archive(secret.as_bytes()).unwrap();
        }
        start(1).remove_from_archive(b"production");
        std::fs::write(data.path().join("keys/damaged.masked"), "x").unwrap();

        let log = "first-Kq72 second-Zr55 production";
        assert_eq!(start(1).mask(log, false), "[secret] [secret] production");
        assert_eq!(start(2).mask(log, false), log);
        for entry in std::fs::read_dir(data.path().join("keys")).unwrap() {
            let stored = std::fs::read(entry.unwrap().path()).unwrap();
            assert!(!String::from_utf8_lossy(&stored).contains("first-Kq72"));
        }
    }

    #[test]
    fn a_secret_is_masked_however_it_is_escaped() {
        let known = knowing(&["a\"/ <é$'😀\n"]);
        for form in [
            "a\"/ <é$'😀",
            r#"a\"\/ \u003c\u00e9$'\ud83d\ude00"#,
            r#"a\\\"/ <\\u00e9$'😀"#,
            "a%22%2f+%3C%C3%A9%24%27%F0%9F%98%80",
            "a%2522%252F%2520%253Cé$'😀",
            "a&quot;&#x2F; &lt;&#233;$&#39;😀",
            r#"a"/ <\xc3\xa9$\'\u{1f600}"#,
            r#"a\"/\ \<\303\251\$'\''😀"#,
        ] {
            assert_eq!(known.mask(&format!("100% <{form}> \\"), false), "100% <[secret]> \\", "{form}");
        }
    }

    #[test]
    fn a_secret_is_masked_in_base64_and_hexadecimal() {
        let short = "hunter2?>";
        let long = "0123456789-correct-horse-battery-staple-and-some-more-words!";
        let known = knowing(&[short, long]);
        for form in [BASE64, BASE64URL_NOPAD, HEXLOWER].map(|base| base.encode(short.as_bytes())) {
            assert_eq!(known.mask(&form, false), MASK);
        }
        assert_eq!(known.mask(&BASE64_MIME.encode(long.as_bytes()), false), "[secret]\r\n");
        for (user, rest) in
            [("al:", "YWw6[secret]"), ("ann:", "YW5uOm[secret]g=="), ("anna:", "YW5uYTp[secret]4=")]
        {
            assert_eq!(known.mask(&BASE64.encode(format!("{user}{short}").as_bytes()), false), rest);
        }
    }

    #[test]
    fn lines_passwords_and_pieces_are_masked_and_ordinary_text_is_not() {
        let file = "{\n                a\nhunter2\nfirst-line-of-a-key\n}";
        let known = knowing(&[file, "postgres://app:s%2Fsame@db", "abc", "cret", &"ab".repeat(500)]);
        for (text, masked) in [
            (serde_json::Value::from(file).to_string().as_str(), "\"[secret]\""),
            ("<hunter2> <s/same> <first-line-of-...>", "<[secret]> <[secret]> <[secret]...>"),
            ("x [secret] cret", "x [secret] [secret]"),
            (&"ab".repeat(500), MASK),
        ] {
            assert_eq!(known.mask(text, false), masked);
        }
        let ordinary = "ter2 {\n                    at postgres abc } first-line";
        assert_eq!(known.mask(ordinary, false), ordinary);
        assert_eq!(known.mask("ter2 hunt first-line", true), "[secret] hunt [secret]");
    }

    #[test]
    fn a_file_of_the_configuration_is_masked_also_after_it_was_replaced() {
        let folder = tempfile::tempdir().unwrap();
        follow_files([folder.path().join("db")].iter());
        for (second, value) in [(1, "Zq81-file"), (2, "Zq82-file")] {
            let path = folder.path().join("db");
            std::fs::write(&path, value).unwrap();
            let time = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(second);
            std::fs::File::open(path).unwrap().set_modified(time).unwrap();
            assert_eq!(mask(value), MASK);
        }
    }

    #[test]
    fn a_password_of_a_definition_is_masked_and_the_rest_of_its_address_is_not() {
        learn_variable("DB_PASSWORD", "Zq83-plain");
        learn_variable("DATABASE_URL", "postgres://shop:Zq84%2Furl@db.example/shop");
        assert_eq!(
            mask("Zq83-plain, Zq84/url, postgres://shop:Zq84%2Furl@db.example/shop"),
            "[secret], [secret], postgres://shop:[secret]@db.example/shop"
        );
    }

    proptest! {
        #[test]
        fn any_secret_is_masked_plain_as_json_and_in_a_url(secret in "Q[a-z0-9%&#;\\\\\"'+/é]{4,40}Z", around in "[ %\\\\&é]{0,3} ") {
            let known = knowing(&[&secret]);
            let json = serde_json::Value::from(&*secret).to_string();
            for form in [secret.clone(), json, url::form_urlencoded::byte_serialize(secret.as_bytes()).collect()] {
                let masked = known.mask(&format!("{around}{form}{around}"), false).into_owned();
                prop_assert!(masked.contains(MASK), "{masked}");
            }
        }
    }
}
