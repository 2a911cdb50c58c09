//! Installs, confirms and reverts a bootable version. Each step is done through systemd-boot's entries if the release
//! defines an entry, and by the release's hook otherwise.

use std::io;
use std::time::Duration;

use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_release::definition::{Boot, BootHook, Definition, Installs};
use groundswell_running::service::{ServiceError, Supervisor, systemd, tool};
use tokio::process::Command;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::entries::{Image, Partition};
use super::host::Host;
use super::signature::check_signature;
use crate::drivers::Site;
use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::unfit::Unbootable;
use crate::version::Version;

/// How long to wait for a shutdown although the reboot command has failed: the shutdown may have ended the command
/// before it ends the agent.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(10);

pub(super) fn host_of(config: &ComponentConfig) -> Host {
    Host::at(config.boot.root.as_deref())
}

fn partition_of(config: &ComponentConfig) -> Result<Partition, Unbootable> {
    Partition::find(&host_of(config), config.boot.partition.as_deref(), config.name.as_str())
}

fn boot_of(definition: &Definition) -> Option<&Boot> {
    if let Installs::Boot(boot) = &definition.installs { Some(boot) } else { None }
}

/// Returns the version's image for systemd-boot, or `None` if hooks do the work.
fn image_of(version: &Version) -> Option<Image> {
    let entry = boot_of(&version.definition)?.entry.clone()?;
    Some(Image { tree: version.tree, version: version.name.clone(), slot: version.base.slot.clone(), entry })
}

/// Makes the checks that do not need the release's files.
pub(in crate::drivers) fn admit(
    boot: &Boot,
    manifest: &Manifest,
    config: &ComponentConfig,
) -> Result<(), Unbootable> {
    if manifest.kind != ComponentKind::Kernel {
        return Err(Unbootable::WrongKind);
    }
    if boot.entry.is_some() {
        partition_of(config)?.check_loader()?;
    }
    Ok(())
}

/// Finds the boot partition, and runs `work` on a thread that may block.
async fn on_partition(
    installed: &Installation,
    work: impl FnOnce(&Partition) -> io::Result<()> + Send + 'static,
) -> Result<(), WorkError> {
    let partition = partition_of(installed.config()).map_err(WorkError::blocked)?;
    let done = blocking(move || work(&partition)).await?;
    done.map_err(|error| WorkError::Failed(format!("the boot partition failed: {error}")))
}

pub(super) async fn prune_entries(installed: &Installation, confirmed: Digest) {
    let has_entries = boot_of(&installed.definition_of(confirmed)).is_some_and(|boot| boot.entry.is_some());
    if has_entries && let Err(error) = on_partition(installed, Partition::prune).await {
        tracing::warn!(component = installed.name(), "Old boot entries were not removed: {error}.");
    }
}

/// The boot loader, as one version reaches it.
pub(super) struct Loader<'a> {
    installed: &'a Installation,
    supervisor: &'a Supervisor,
    version: &'a Version,
}

impl<'a> Loader<'a> {
    pub(super) fn of(site: &'a Site<'_>, version: &'a Version) -> Self {
        Self { installed: site.installed(), supervisor: site.supervisor(), version }
    }

    pub(super) fn hook_timeout(&self) -> Duration {
        boot_of(&self.version.definition).map_or(Duration::ZERO, |boot| boot.timeout)
    }

    fn hook(&self, hook: BootHook) -> Option<&'a Vec<String>> {
        boot_of(&self.version.definition)?.hooks.get(&hook)
    }

    /// Runs one of the version's boot hooks. A hook that is not defined succeeds.
    pub(super) async fn run_hook(&self, hook: BootHook) -> Result<(), WorkError> {
        let Some(words) = self.hook(hook) else { return Ok(()) };
        let version = self.version;
        version.prepare_folders().await?;

        let runner = self.supervisor.runner(version.runner);
        let ran = runner.run_once(hook.name(), version.program(words), self.hook_timeout()).await;
        ran.map_err(|failure| {
            failure.of_command(format!("`{}` of version {}", hook.name(), version.name)).into()
        })
    }

    /// Whether the machine runs this version. The `verify` hook says no by exiting with 1.
    pub(super) async fn is_booted(&self) -> Result<bool, WorkError> {
        if let Some(image) = image_of(self.version) {
            return Ok(image.is_booted(&host_of(self.installed.config())));
        }
        match self.run_hook(BootHook::Verify).await {
            Ok(()) => Ok(true),
            Err(WorkError::Service(ServiceError::Command { code: Some(1), .. })) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn check(&self) -> Result<(), WorkError> {
        if let Some(image) = image_of(self.version) {
            let config = self.installed.config();
            check_signature(&host_of(config), &image).await.map_err(WorkError::failed)?;
            let partition = partition_of(config).map_err(WorkError::blocked)?;
            blocking(move || partition.check(&image)).await?.map_err(WorkError::failed)?;
        }
        self.run_hook(BootHook::Check).await
    }

    pub(super) async fn install(&self) -> Result<(), WorkError> {
        match image_of(self.version) {
            Some(image) => on_partition(self.installed, move |partition| partition.install(&image)).await,
            None => self.run_hook(BootHook::Install).await,
        }
    }

    pub(super) async fn confirm(&self) -> Result<(), WorkError> {
        match image_of(self.version) {
            Some(image) => on_partition(self.installed, move |partition| partition.confirm(&image)).await,
            None => self.run_hook(BootHook::Confirm).await,
        }
    }

    /// Makes `to` boot in place of this version.
    pub(super) async fn revert(&self, to: Option<Digest>) -> Result<(), WorkError> {
        let Some(from) = image_of(self.version) else { return self.run_hook(BootHook::Revert).await };
        let image = match to {
            Some(tree) => image_of(&self.installed.load(tree).await?),
            None => None,
        };
        on_partition(self.installed, move |partition| partition.go_back(&from, image.as_ref())).await
    }

    /// Asks for a reboot, and succeeds when the agent is told to end.
    pub(super) async fn reboot(&self, shutdown: &CancellationToken) -> Result<(), WorkError> {
        let asked = match self.hook(BootHook::Reboot) {
            Some(_) => self.run_hook(BootHook::Reboot).await,
            None => ask_for_reboot().await,
        };

        let patience = if asked.is_ok() { self.hook_timeout() } else { SHUTDOWN_DELAY };
        if timeout(patience, shutdown.cancelled()).await.is_ok() {
            return Ok(());
        }
        asked?;
        Err(WorkError::Failed(format!("the machine has not rebooted within {patience:?}")))
    }
}

async fn ask_for_reboot() -> Result<(), WorkError> {
    let words: &[&str] = if systemd::is_available().is_ok() { &["systemctl", "reboot"] } else { &["reboot"] };
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).env("PATH", tool::SYSTEM_PATH);
    match tool::output(&mut command, tool::QUICK).await {
        Ok(_) => Ok(()),
        Err(why) => Err(WorkError::Failed(format!("the machine cannot be rebooted: {why}"))),
    }
}
