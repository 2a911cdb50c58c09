//! The one rule on other programs' credentials: **a release carries none that its builder has not asked for by name.**
//!
//! [`Credential::of`] recognises a file. [`screen`] applies the rule to a tree: what no program needs stays out, and
//! anything else stops the build, since only its builder knows whether the program can do without it.
//!
//! | module | job |
//! |---|---|
//! | `names` | where people and tools keep credentials, and where installed packages lie |
//! | `forms` | private keys and tokens, by their content |
//! | `values` | passwords among variables and settings |
//! | `package_logins` | logins for package registries |
//! | `layers` | searches the layers of an image |
//! | `screening` | searches a tree, and knows what its builder has asked for |

mod forms;
mod layers;
mod names;
mod package_logins;
mod screening;
#[cfg(test)]
mod tests;
mod values;

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use groundswell_units::text;

pub use self::names::{is_credentials_file, is_env_file, is_of_installed_package, is_suspect};
pub(super) use self::screening::may_have_credential;
pub use self::screening::{Found, Wishes, screen, screen_image, unasked};
pub use self::values::{passwords_in_definition, refuse_passwords};

/// The start of a file tells whether it is text.
const START_BYTES: u64 = 8 << 10;
/// Larger files are judged by their names alone.
const TEXT_BYTES_MAX: u64 = 64 << 20;
const BINARY_BYTES_MAX: u64 = 16 << 20;
/// Libraries for TLS have keys for their self-tests compiled in.
const PROGRAM_STARTS: [&[u8]; 4] = [b"\x7fELF", b"\xcf\xfa\xed\xfe", b"!<arch>\n", b"\0asm"];

/// The kind of credential that a file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential {
    /// A file in which a person or a tool keeps them, such as `.env` or `id_rsa`.
    Customary,
    /// The settings of a package manager, a list of packages or a lock file, with a login.
    PackageLogin,
    /// A file that is a private key, or a store of them.
    Key,
    /// A key, a token or a password amid other content.
    Embedded,
}

impl Credential {
    /// Judges a file of a program. `content` is what [`read_searched`] has returned.
    pub fn of(path: &Path, content: &[u8]) -> Option<Self> {
        if is_of_installed_package(path) {
            return None;
        }
        let path = lower_case(path);
        let text = text_of(content);
        if !package_logins::is_settings(&path) && is_credentials_file(&path, || text.clone()) {
            return Some(Self::Customary);
        }
        if package_logins::has_any(&path, &text) {
            return Some(Self::PackageLogin);
        }
        let sets_password = names::is_named_for_secrets(&path) && values::sets_password(&text);
        Self::by_content(&path, content, &text).or(sets_password.then_some(Self::Embedded))
    }

    /// Judges a file of a settings directory. That is expected to have files like `.env`, so only their values count.
    pub fn of_settings(path: &Path, content: &[u8]) -> Option<Self> {
        let path = lower_case(path);
        let text = text_of(content);
        let has_password = package_logins::has_any(&path, &text)
            || (names::may_be_settings(&path) && values::sets_password(&text));
        Self::by_content(&path, content, &text).or(has_password.then_some(Self::Embedded))
    }

    fn by_content(path: &Path, content: &[u8], text: &str) -> Option<Self> {
        if forms::is_key_file(path, content, text) {
            return Some(Self::Key);
        }
        let is_embedded = if text.is_empty() {
            !names::is_package_archive(path) && forms::binary_has_key(content)
        } else {
            forms::has_private_key(text.as_bytes()) || forms::has_token(text)
        };
        is_embedded.then_some(Self::Embedded)
    }

    /// Whether somebody who names the file has thereby named the credential.
    pub fn is_whole_file(self) -> bool {
        matches!(self, Self::Customary | Self::Key)
    }

    /// Whether programs do without such a file on the machines. `path` is from the top of the tree.
    pub fn is_needless(self, path: &Path) -> bool {
        let path = lower_case(path);
        match self {
            Self::Customary => true,
            Self::PackageLogin => package_logins::is_only_for_installing(&path),
            Self::Key | Self::Embedded => names::is_of_tests(&path),
        }
    }
}

/// Reads a file of this size as far as it is searched. That is nothing for a large file or a compiled program.
pub fn read_searched(mut file: impl Read, bytes: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    file.by_ref().take(START_BYTES).read_to_end(&mut content)?;
    let bytes_max = if is_binary(&content) { BINARY_BYTES_MAX } else { TEXT_BYTES_MAX };
    if bytes > bytes_max || PROGRAM_STARTS.iter().any(|start| content.starts_with(start)) {
        return Ok(Vec::new());
    }
    file.take(bytes_max).read_to_end(&mut content)?;
    Ok(content)
}

fn is_binary(content: &[u8]) -> bool {
    let is_utf16 = content.starts_with(b"\xff\xfe") || content.starts_with(b"\xfe\xff");
    !is_utf16 && memchr::memchr(0, content).is_some()
}

/// Returns the text of a file, which is empty for a binary one. One letter in an old encoding must not hide a password.
fn text_of(content: &[u8]) -> String {
    if is_binary(content) {
        return String::new();
    }
    text::decode_lossy(content).into_owned()
}

fn lower_case(path: &Path) -> PathBuf {
    path.to_string_lossy().to_lowercase().into()
}
