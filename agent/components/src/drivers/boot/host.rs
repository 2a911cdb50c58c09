//! Reads what the running system and its firmware say about this boot, from `/proc`, `/etc` and the EFI variables.

use std::fs;
use std::path::{Path, PathBuf};

use crate::unfit::Unbootable;

const LOADER_GUID: &str = "4a67b082-0a4c-41cf-b6c7-440b29bb8c4f";
/// Names the entry on the kernel's command line. The release's options follow it.
const ENTRY_OPTION: &str = "swell.entry=";

/// The machine's file system. Tests give it another root than `/`.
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

    /// Reads a file, without the white space around its text.
    pub(super) fn text(&self, inside: &str) -> Option<String> {
        let bytes = fs::read(self.path(inside)).ok()?;
        Some(String::from_utf8_lossy(&bytes).trim().to_owned())
    }

    /// Returns the kernel's random id, which differs after each boot.
    pub(super) fn boot_id(&self) -> Result<String, Unbootable> {
        let file = "proc/sys/kernel/random/boot_id";
        self.text(file).ok_or_else(|| Unbootable::NoBootId(self.path(file)))
    }

    /// Reads an EFI variable, without the four bytes of attributes that precede its value.
    pub(super) fn efi_variable(&self, name: &str, guid: &str) -> Option<Vec<u8>> {
        let file = self.path(&format!("sys/firmware/efi/efivars/{name}-{guid}"));
        let bytes = fs::read(file).ok()?;
        Some(bytes.get(4..)?.to_vec())
    }

    /// Reads one of systemd-boot's variables, which hold UTF-16 up to a NUL. An empty one counts as absent.
    pub(super) fn loader_variable(&self, name: &str) -> Option<String> {
        let bytes = self.efi_variable(name, LOADER_GUID)?;
        let (pairs, _) = bytes.as_chunks::<2>();
        let units: Vec<u16> =
            pairs.iter().map(|pair| u16::from_le_bytes(*pair)).take_while(|unit| *unit != 0).collect();
        if units.is_empty() {
            return None;
        }
        Some(String::from_utf16_lossy(&units))
    }

    /// Returns the name of the entry that has booted. Under Secure Boot a unified kernel image ignores its entry's
    /// options, so the loader is asked too.
    pub(super) fn booted_entry(&self) -> Option<String> {
        let line = self.text("proc/cmdline").unwrap_or_default();
        let named = line.split_whitespace().find_map(|word| word.strip_prefix(ENTRY_OPTION));
        named.map(str::to_owned).or_else(|| self.loader_variable("LoaderEntrySelected"))
    }

    /// Builds the kernel's command line for a new entry: the machine's own options, ours, and then the release's.
    pub(super) fn options_for(&self, entry: &str, release_options: &str) -> String {
        let text = self.text("etc/kernel/cmdline").or_else(|| self.text("proc/cmdline")).unwrap_or_default();
        let words: Vec<&str> =
            text.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace).collect();
        let separator = words.iter().position(|word| *word == "--").unwrap_or(words.len());
        let (kernel_words, init_words) = words.split_at(separator);

        // What follows our marker came with an earlier release.
        let mut options: Vec<&str> =
            kernel_words.iter().copied().take_while(|word| !word.starts_with(ENTRY_OPTION)).collect();
        // The loader adds these itself.
        options.retain(|word| !word.starts_with("initrd=") && !word.starts_with("BOOT_IMAGE="));

        let marker = format!("{ENTRY_OPTION}{entry}");
        options.push(&marker);
        // systemd must not confirm the entry merely because it has booted.
        options.push("systemd.mask=systemd-bless-boot.service");
        // A kernel that panics must reboot.
        if !options.iter().any(|word| word.starts_with("panic=")) {
            options.push("panic=10");
        }

        options.extend(release_options.split_whitespace());
        options.extend(init_words);
        options.join(" ")
    }
}
