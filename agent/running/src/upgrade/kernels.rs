//! Finds the old kernels that can be removed. `apt-get` leaves them for ever, until `/boot` is full.

use super::{apt_output, run};
use crate::service::tool::SLOW;

pub(super) const IMAGE: &str = "linux-image-";

/// Returns the packages of the kernels that `apt autoremove` would remove. apt keeps the running kernel, the newest, at
/// least two in all, and whatever is held, needed, or installed by hand. If it cannot tell, all stay.
pub(super) async fn removable() -> Vec<String> {
    let unused = run(&["apt-get", "--simulate", "autoremove"], &[], SLOW).await.unwrap_or_default();
    let running = rustix::system::uname().release().to_string_lossy().into_owned();
    let old = old_among(apt_output::removals(&unused), &running);
    if old.is_empty() {
        return old;
    }

    // Without the other unused packages, apt might take one of those along, or install a substitute.
    let Ok(alone) = run(&["apt-get", "--simulate", "remove"], &old, SLOW).await else { return Vec::new() };
    let removes_others = apt_output::removals(&alone).iter().any(|name| !old.contains(name));
    if removes_others || !apt_output::installs(&alone).is_empty() {
        return Vec::new();
    }
    old
}

/// Picks the images, modules and headers. Unlike metapackages and firmware, they have a kernel's version in their names.
fn old_among(mut unused: Vec<String>, running: &str) -> Vec<String> {
    let is_version =
        |part: &str| part.starts_with(|first: char| first.is_ascii_digit()) && part.contains('.');
    unused.retain(|name| name.starts_with("linux-") && name.split('-').any(is_version));
    // apt's own protection can be switched off.
    if unused.iter().any(|name| name.contains(running)) {
        return Vec::new();
    }
    unused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_packages_of_kernels_that_do_not_run_are_old() {
        let old =
            ["linux-image-6.8.0-40-generic", "linux-modules-6.8.0-40-generic", "linux-headers-6.8.0-40"];
        let others = ["linux-image-amd64", "linux-firmware", "linux-base", "libpython3.12", "gcc-4.9"];
        let unused = Vec::from_iter(old.into_iter().chain(others).map(str::to_owned));
        assert_eq!(old_among(unused.clone(), "6.8.0-45-generic"), old);
        assert_eq!(old_among(unused, "6.8.0-40-generic"), [""; 0]);
    }
}
