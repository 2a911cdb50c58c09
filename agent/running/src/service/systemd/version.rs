//! The least version of systemd that our units need. An older one ignores settings that it does not know.

use std::process::Command;
use std::sync::LazyLock;

use super::Unavailable;

/// The first version with `Type=exec`. The other settings, properties and options of `journalctl` are older, or are not
/// needed.
const LEAST: u32 = 240;
/// The first version with `LoadCredential=`.
const LEAST_FOR_SECRETS: u32 = 247;

static INSTALLED: LazyLock<Option<u32>> = LazyLock::new(|| {
    let output = Command::new("systemctl").arg("--version").output().ok()?;
    parse(&String::from_utf8_lossy(&output.stdout))
});

/// Says why this machine's systemd is too old to run a component. A version that cannot be told passes.
pub fn check_version(has_secrets: bool) -> Result<(), Unavailable> {
    INSTALLED.map_or(Ok(()), |installed| check(installed, has_secrets))
}

/// The first number, as in "systemd 252 (252.38-1~deb12u1)".
pub(super) fn parse(text: &str) -> Option<u32> {
    text.split(|letter: char| !letter.is_ascii_digit()).find_map(|part| part.parse().ok())
}

fn check(installed: u32, has_secrets: bool) -> Result<(), Unavailable> {
    let (least, what) =
        if has_secrets { (LEAST_FOR_SECRETS, "units with secrets") } else { (LEAST, "units") };
    if installed >= least {
        return Ok(());
    }
    Err(Unavailable::TooOld { what, least, installed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_systemd_is_told_which_version_is_needed() {
        assert_eq!(parse("systemd 245 (245.4-4ubuntu3)\n+PAM"), Some(245));
        assert_eq!((check(245, false), check(247, true)), (Ok(()), Ok(())));
        assert!(check(245, true).unwrap_err().to_string().contains("247 or later, and this machine has 245"));
        assert!(check(239, false).unwrap_err().to_string().contains("240 or later"));
    }
}
