//! What the running system and its firmware say.

use std::fs;
use std::path::{Path, PathBuf};

const LOADER_GUID: &str = "4a67b082-0a4c-41cf-b6c7-440b29bb8c4f";
/// Names the entry on the kernel's command line. The release's options follow it.
const ENTRY_OPTION: &str = "swell.entry=";

#[derive(Clone, Debug)]
pub(super) struct Host {
    root: PathBuf,
}

impl Host {
    pub(super) fn at(root: Option<&Path>) -> Self {
        Self { root: root.unwrap_or(Path::new("/")).to_owned() }
    }

    pub(super) fn path(&self, inside: &str) -> PathBuf {
        self.root.join(inside)
    }

    pub(super) fn text(&self, inside: &str) -> Option<String> {
        Some(String::from_utf8_lossy(&fs::read(self.path(inside)).ok()?).trim().to_owned())
    }

    /// Differs after each boot.
    pub(super) fn boot_id(&self) -> Result<String, String> {
        let file = "proc/sys/kernel/random/boot_id";
        self.text(file).ok_or_else(|| format!("{} cannot be read", self.path(file).display()))
    }

    /// Without the four bytes of attributes.
    pub(super) fn efi_variable(&self, name: &str, guid: &str) -> Option<Vec<u8>> {
        Some(fs::read(self.path(&format!("sys/firmware/efi/efivars/{name}-{guid}"))).ok()?.get(4..)?.to_vec())
    }

    pub(super) fn loader_variable(&self, name: &str) -> Option<String> {
        let bytes = self.efi_variable(name, LOADER_GUID)?;
        let units = bytes.as_chunks::<2>().0.iter().map(|pair| u16::from_le_bytes(*pair));
        let text = String::from_utf16_lossy(&units.take_while(|unit| *unit != 0).collect::<Vec<_>>());
        Some(text).filter(|text| !text.is_empty())
    }

    /// Under Secure Boot a unified kernel image ignores its entry's options, so the loader is asked too.
    pub(super) fn booted_entry(&self) -> Option<String> {
        let line = self.text("proc/cmdline").unwrap_or_default();
        let named = line.split_whitespace().find_map(|word| word.strip_prefix(ENTRY_OPTION));
        named.map(str::to_owned).or_else(|| self.loader_variable("LoaderEntrySelected"))
    }

    /// The machine's own options, and then the release's.
    pub(super) fn options_for(&self, entry: &str, of_release: &str) -> String {
        let line = self.text("etc/kernel/cmdline").or_else(|| self.text("proc/cmdline")).unwrap_or_default();
        let words: Vec<&str> =
            line.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace).collect();
        let (own, of_init) =
            words.split_at(words.iter().position(|word| *word == "--").unwrap_or(words.len()));
        let own = own.iter().take_while(|word| !word.starts_with(ENTRY_OPTION));
        let is_the_loaders = |word: &str| word.starts_with("initrd=") || word.starts_with("BOOT_IMAGE=");
        let own: Vec<&str> = own.copied().filter(|word| !is_the_loaders(word)).collect();
        // A kernel that panics must reboot, and systemd must not confirm the entry merely because it has booted.
        let panic = (!own.iter().any(|word| word.starts_with("panic="))).then_some("panic=10");
        let marker = format!("{ENTRY_OPTION}{entry}");
        let added = [marker.as_str(), "systemd.mask=systemd-bless-boot.service"].into_iter().chain(panic);
        let all = own
            .iter()
            .copied()
            .chain(added)
            .chain(of_release.split_whitespace())
            .chain(of_init.iter().copied());
        all.collect::<Vec<_>>().join(" ")
    }
}
