//! `[boot]` in `component.toml`: a kernel or a system, which runs only after a reboot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_protocol::trust::manifest::ComponentKind;
use serde::Deserialize;

use super::BadValue;
use super::mistakes::{Mistake, bad_times, is_outside, missing_file, mistakes_if};
use super::types::Definition;
use super::values::{Texts, Time, command_line};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(900);
pub(super) const STANDS_ALONE: &str =
    "[boot] has its own hooks, and no `run`, `unit`, `image`, `packages` or `user`";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "BootFile")]
pub struct Boot {
    /// What systemd-boot is to boot. Without it, hooks do the work.
    pub entry: Option<BootEntry>,
    pub hooks: BTreeMap<BootHook, Vec<String>>,
    /// How long each hook may take.
    pub timeout: Duration,
}

impl Boot {
    pub(super) fn commands(&self) -> Vec<(String, &[String])> {
        self.hooks.iter().map(|(hook, words)| (format!("boot.{}", hook.name()), &words[..])).collect()
    }

    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        let mut paths = self.entry.iter().flat_map(|entry| entry.files().chain(entry.modules.as_deref()));
        let rule = (paths.any(is_outside), "boot", "kernel, initrd and modules must be inside the tree");
        [mistakes_if(&[rule]), bad_times(&[("boot.timeout", Some(self.timeout))])].concat()
    }

    pub(super) fn missing_files(&self, tree: &Path) -> Vec<Mistake> {
        let Some(entry) = &self.entry else { return Vec::new() };
        let mut found: Vec<_> = entry.files().filter_map(|file| missing_file("boot", tree, file)).collect();
        if let Some(modules) = &entry.modules
            && !tree.join(modules).join("modules.dep").is_file()
        {
            let why = "has no modules.dep: name the directory of one kernel, like \"modules/6.12.0\", and run \
                depmod on it";
            found.push(("boot.modules".to_owned(), format!("{} {why}", modules.display())));
        }
        found
    }
}

/// Returns what else in the definition does not go with `[boot]`.
pub(super) fn contradictions(definition: &Definition) -> Vec<Mistake> {
    mistakes_if(&[
        (
            definition.kind != Some(ComponentKind::Kernel),
            "kind",
            "with [boot], the kind is \"kernel\" or \"system\"",
        ),
        (
            definition.has_process() || definition.user.is_some() || !definition.hooks.commands.is_empty(),
            "boot",
            STANDS_ALONE,
        ),
    ])
}

/// An entry for systemd-boot. Its paths are inside the release's tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BootEntry {
    pub kernel: PathBuf,
    pub initrd: Vec<PathBuf>,
    /// These are added to the machine's own kernel command line.
    pub options: String,
    /// A folder that is named after the kernel's release.
    pub modules: Option<PathBuf>,
}

impl BootEntry {
    /// What goes to the boot partition, the kernel first.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        [&self.kernel].into_iter().chain(&self.initrd).map(PathBuf::as_path)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BootHook {
    /// Changes nothing. It fails if this machine cannot take the version.
    Check,
    /// Writes the version beside the running one, to be tried by the next boot alone.
    Install,
    Drain,
    Reboot,
    /// Succeeds if the machine runs this version.
    Verify,
    Confirm,
    /// Makes the previous version the default for booting.
    Revert,
    Undrain,
}

impl BootHook {
    /// These hooks do the work of systemd-boot. A definition has either `kernel`, or all of them.
    const INSTEAD_OF_SYSTEMD_BOOT: [Self; 4] = [Self::Install, Self::Verify, Self::Confirm, Self::Revert];

    pub fn name(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Install => "install",
            Self::Drain => "drain",
            Self::Reboot => "reboot",
            Self::Verify => "verify",
            Self::Confirm => "confirm",
            Self::Revert => "revert",
            Self::Undrain => "undrain",
        }
    }
}

#[derive(Deserialize)]
struct Words(#[serde(deserialize_with = "command_line")] Vec<String>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BootFile {
    /// The kernel, or a unified kernel image, among the release's files. It needs systemd-boot 251 or later.
    kernel: Option<PathBuf>,
    /// The initial RAM disks that go with `kernel`.
    initrd: Option<Texts>,
    /// Options that are added to the machine's kernel command line, such as `"mitigations=auto"`.
    options: Option<Texts>,
    /// A directory that is copied to `/lib/modules`. Its name is the kernel's release, as in `"modules/6.12.0"`, and it
    /// must contain `modules.dep`.
    modules: Option<PathBuf>,
    /// Changes nothing, and fails with a reason if the machine cannot take the version.
    check: Option<Words>,
    /// Installs the version next to the running one, and selects it for the next boot only.
    install: Option<Words>,
    /// Takes the machine out of a load balancer or cluster before the reboot.
    drain: Option<Words>,
    /// Reboots the machine. Default: `systemctl reboot`, or `reboot` without systemd.
    reboot: Option<Words>,
    /// Exits with 0 if the machine runs this version, and with 1 if it does not.
    verify: Option<Words>,
    /// Makes the running version the default for booting.
    confirm: Option<Words>,
    /// Makes the previous version the default for booting, whether or not this one was installed, booted or confirmed.
    revert: Option<Words>,
    /// Puts the machine back into service once its services are healthy. It is repeated until it succeeds.
    undrain: Option<Words>,
    /// How long each command may take, and how long the shutdown may take to begin. At most a day. Default: 15 min.
    timeout: Option<Time>,
}

impl TryFrom<BootFile> for Boot {
    type Error = BadValue;

    fn try_from(file: BootFile) -> Result<Self, BadValue> {
        let written = [
            (BootHook::Check, file.check),
            (BootHook::Install, file.install),
            (BootHook::Drain, file.drain),
            (BootHook::Reboot, file.reboot),
            (BootHook::Verify, file.verify),
            (BootHook::Confirm, file.confirm),
            (BootHook::Revert, file.revert),
            (BootHook::Undrain, file.undrain),
        ];
        let hooks: BTreeMap<_, _> =
            written.into_iter().filter_map(|(hook, words)| Some((hook, words?.0))).collect();

        let essential = BootHook::INSTEAD_OF_SYSTEMD_BOOT;
        let first_present = essential.into_iter().find(|hook| hooks.contains_key(hook));
        let first_missing = essential.into_iter().find(|hook| !hooks.contains_key(hook));
        let has_kernel_keys = file.initrd.is_some() || file.options.is_some() || file.modules.is_some();
        match (&file.kernel, first_present, first_missing) {
            (Some(_), Some(hook), _) => {
                return Err(BadValue::HookBesideKernel(hook.name()));
            }
            (None, ..) if has_kernel_keys => {
                return Err(BadValue::KernelKeysAlone);
            }
            (None, _, Some(hook)) => {
                return Err(BadValue::HookMissing(hook.name()));
            }
            _ => {}
        }

        let options = file.options.map(|words| words.0.join(" ")).unwrap_or_default();
        let entry = file.kernel.map(|kernel| BootEntry {
            kernel,
            initrd: file.initrd.into_iter().flat_map(|words| words.0).map(PathBuf::from).collect(),
            options: options.split_whitespace().collect::<Vec<_>>().join(" "),
            modules: file.modules,
        });
        Ok(Self { entry, hooks, timeout: file.timeout.map_or(DEFAULT_TIMEOUT, |time| time.0) })
    }
}
