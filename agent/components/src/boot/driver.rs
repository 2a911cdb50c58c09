//! Each step of a boot, done by the built-in driver or by the release's hook.

use std::io;
use std::time::Duration;

use groundswell_config::ComponentConfig;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_release::definition::{Boot, BootHook};
use groundswell_running::boot::{Host, Image, Partition, check_signature};
use groundswell_running::service::{ServiceError, systemd, tool};
use tokio::process::Command;
use tokio::time::timeout;

use crate::error::{WorkError, blocking};
use crate::version::Version;
use crate::worker::Worker;

/// A command that reboots may be ended by the shutdown before the agent is.
const SHUTDOWN_DELAY: Duration = Duration::from_secs(10);

fn host_of(config: &ComponentConfig) -> Host {
    Host::at(config.boot.root.as_deref())
}

fn partition_of(config: &ComponentConfig) -> Result<Partition, String> {
    Partition::find(&host_of(config), config.boot.partition.as_deref(), config.name.as_str())
}

/// What can be said without the release's files.
pub(crate) fn check_machine(
    boot: &Boot,
    manifest: &Manifest,
    config: &ComponentConfig,
) -> Result<(), String> {
    if manifest.kind != ComponentKind::Kernel {
        return Err("it has [boot], so its kind must be kernel or system".to_owned());
    }
    boot.entry.as_ref().map_or(Ok(()), |_| partition_of(config)?.check_loader())
}

fn image_of(version: &Version) -> Option<Image> {
    let entry = version.definition.boot.as_ref()?.entry.clone()?;
    Some(Image { tree: version.tree, version: version.name.clone(), slot: version.base.slot.clone(), entry })
}

pub(super) fn hook_timeout(version: &Version) -> Duration {
    version.definition.boot.as_ref().map_or(Duration::ZERO, |boot| boot.timeout)
}

impl Worker {
    pub(super) fn host(&self) -> Host {
        host_of(&self.context.config)
    }

    async fn on_partition(
        &self,
        work: impl FnOnce(&Partition) -> io::Result<()> + Send + 'static,
    ) -> Result<(), WorkError> {
        let partition = partition_of(&self.context.config).map_err(WorkError::Blocked)?;
        blocking(move || work(&partition))
            .await?
            .map_err(|error| WorkError::Failed(format!("the boot partition failed: {error}")))
    }

    /// A hook that is not there succeeds.
    pub(super) async fn run_boot_hook(&self, version: &Version, hook: BootHook) -> Result<(), WorkError> {
        let Some(words) = version.definition.boot.as_ref().and_then(|boot| boot.hooks.get(&hook)) else {
            return Ok(());
        };
        version.prepare_folders().await?;
        let runner = self.supervisor.runner(version.runner);
        let ran = runner.run_once(hook.name(), version.program(words), hook_timeout(version)).await;
        let name = format!("`{}` of {}", hook.name(), version.name);
        ran.map_err(|failure| failure.of_command(name).into())
    }

    pub(super) async fn is_booted(&self, version: &Version) -> Result<bool, WorkError> {
        if let Some(image) = image_of(version) {
            return Ok(image.is_booted(&self.host()));
        }
        match self.run_boot_hook(version, BootHook::Verify).await {
            Err(WorkError::Service(ServiceError::Command { code: Some(1), .. })) => Ok(false),
            verified => verified.map(|()| true),
        }
    }

    pub(super) async fn check_image(&self, version: &Version) -> Result<(), WorkError> {
        if let Some(image) = image_of(version) {
            check_signature(&self.host(), &image).await.map_err(WorkError::Failed)?;
            let partition = partition_of(&self.context.config).map_err(WorkError::Blocked)?;
            blocking(move || partition.check(&image)).await?.map_err(WorkError::Failed)?;
        }
        self.run_boot_hook(version, BootHook::Check).await
    }

    pub(super) async fn install_image(&self, version: &Version) -> Result<(), WorkError> {
        self.context
            .status
            .send_modify(|status| status.remark = Some(format!("{} is being installed", version.name)));
        match image_of(version) {
            Some(image) => self.on_partition(move |partition| partition.install(&image)).await,
            None => self.run_boot_hook(version, BootHook::Install).await,
        }
    }

    pub(super) async fn confirm_image(&self, version: &Version) -> Result<(), WorkError> {
        match image_of(version) {
            Some(image) => self.on_partition(move |partition| partition.confirm(&image)).await,
            None => self.run_boot_hook(version, BootHook::Confirm).await,
        }
    }

    pub(super) async fn revert_image(&self, leaving: &Version, to: Option<Digest>) -> Result<(), WorkError> {
        let Some(from) = image_of(leaving) else {
            return self.run_boot_hook(leaving, BootHook::Revert).await;
        };
        let image = match to {
            Some(tree) => image_of(&self.load(tree).await?),
            None => None,
        };
        self.on_partition(move |partition| partition.go_back(&from, image.as_ref())).await
    }

    pub(super) async fn prune_entries(&self, tree: Digest) {
        let has_entries = self.released(tree).and_then(|released| released.boot?.entry).is_some();
        if has_entries && let Err(error) = self.on_partition(Partition::prune).await {
            tracing::warn!(component = self.name(), "Old boot entries were not removed: {error}.");
        }
    }

    /// Succeeds when the agent is told to end.
    pub(super) async fn reboot(&self, version: &Version) -> Result<(), WorkError> {
        let has_hook =
            version.definition.boot.as_ref().is_some_and(|boot| boot.hooks.contains_key(&BootHook::Reboot));
        let ask = async {
            if has_hook {
                return self.run_boot_hook(version, BootHook::Reboot).await;
            }
            let words: &[&str] =
                if systemd::is_available().is_ok() { &["systemctl", "reboot"] } else { &["reboot"] };
            let mut command = Command::new(words[0]);
            command.args(&words[1..]).env("PATH", tool::SYSTEM_PATH);
            let failed = |why| WorkError::Failed(format!("the machine cannot be rebooted: {why}"));
            tool::output(&mut command, tool::QUICK).await.map(drop).map_err(failed)
        };
        let asked = ask.await;
        let patience = if asked.is_ok() { hook_timeout(version) } else { SHUTDOWN_DELAY };
        if timeout(patience, self.context.shutdown.cancelled()).await.is_ok() {
            return Ok(());
        }
        asked.and(Err(WorkError::Failed(format!("the machine has not rebooted within {patience:?}"))))
    }
}
