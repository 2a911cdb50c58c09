//! Why this machine does not take a release, or cannot start a version now. Each message is for operators.

use std::io;
use std::path::PathBuf;

use groundswell_api::inspection::MachineFault;
use groundswell_application::keys::Overreach;
use groundswell_config::AllowError;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{FRONT_USER, ReservedName};
use groundswell_release::limits::ForbiddenEffect;
use groundswell_running::firewall::FirewallError;
use groundswell_running::service::image::LoadError;
use groundswell_running::service::systemd::Unavailable;
use groundswell_running::upgrade::UpgradeError;

/// A release and this machine do not fit together. That may change, so the release is offered again.
#[derive(Debug, thiserror::Error)]
pub enum Unfit {
    #[error("this agent cannot read its component.toml, and may be too old: {first_mistake}")]
    Unreadable { first_mistake: String },
    #[error("its plan has `traffic`, which needs a port that the agent opens and switch = \"overlap\"")]
    CannotSplitTraffic,
    #[error("an operator stopped it here: run `swell component start {0}`")]
    Stopped(ComponentName),
    #[error("it would restore the state of version {version}, and this machine has no snapshot of that")]
    NoSnapshot { version: String },

    // What it may do.
    #[error(transparent)]
    NotAllowed(#[from] AllowError),
    #[error(transparent)]
    ForbiddenKind(#[from] ForbiddenEffect),
    #[error(transparent)]
    ReservedName(#[from] ReservedName),
    #[error("its key is limited, and {0}")]
    LimitedKey(#[from] Overreach),
    #[error("an upgrade runs no commands, not even its plan's")]
    UpgradeWithCommands,
    #[error("{FRONT_USER} can read the keys of all hosts: change `user` and `group` of the component")]
    AccountOfFront,
    #[error(
        "its programs run as {user}, and the fleet's policy allows {}: change `user` of the component",
        allowed.join(", ")
    )]
    User { user: String, allowed: Vec<String> },
    #[error(
        "its programs have the group {group}, and the fleet's policy allows {}: take `group` out",
        allowed.join(", ")
    )]
    Group { group: String, allowed: Vec<String> },
    #[error(
        "its `{key}` can act as root, and the fleet's policy allows {}: take that out, or add root to `users`",
        allowed.join(", ")
    )]
    WayToRoot { key: &'static str, allowed: Vec<String> },

    // What the machine has.
    #[error("{0}")]
    Machine(MachineFault),
    #[error(transparent)]
    Engine(LoadError),
    #[error("its commands need a shell, and there is none: build the agent's image on a base that has one")]
    NoShell,
    #[error("it needs the program {0}, which this machine lacks: install it")]
    NoProgram(String),
    #[error("it needs systemd: {0}")]
    NoSystemd(#[source] Unavailable),
    #[error("{0}: upgrade it, or write runner = \"agent\" in agent.toml")]
    OldSystemd(#[source] Unavailable),
    #[error("it wants a GPU, and neither `nvidia-smi` nor AMD's driver shows a GPU here")]
    NoGpu,
    #[error(
        "it wants {wanted} MiB of memory, and this machine has {total} MiB: lower `memory` in its resources"
    )]
    Memory { wanted: u64, total: u64 },
    #[error(
        "its weights take {wanted} MiB, and this machine has {total} MiB of memory: if it needs less, set `memory` in its resources"
    )]
    Weights { wanted: u64, total: u64 },
    #[error("another package manager is at work")]
    PackageManagerBusy,
    #[error("an upgrade must have the kind system, and `unavailable` in its plan")]
    UpgradeWithoutBudget,
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    #[error(transparent)]
    Boot(#[from] Unbootable),

    // Its ports.
    #[error("the port {0} is not for everyone: give it a fixed number in agent.toml")]
    PortWithoutNumber(String),
    #[error(
        "it would close port {0}, on which ssh listens: choose another port, or write from = \"everyone\""
    )]
    SshPort(u16),
    #[error("its ports cannot be closed to strangers, since {0}")]
    Firewall(#[from] FirewallError),
    #[error("this agent keeps no firewall")]
    NoFirewall,
    #[error("it waits for its network policy to be put in force")]
    AwaitsFirewall,

    // The other components.
    #[error(
        "{settings} was made for this machine's earlier labels: run `swell {command}` for its present ones"
    )]
    OldLabels { settings: String, command: &'static str },
    #[error("its secrets are not here yet: `swell env set {application} --force` sends them")]
    SecretsWithheld { application: ComponentName },
    #[error(
        "the user `{user}` may not read {file}, which holds a secret: write user = \"{user}\" in the component.toml of {settings}"
    )]
    SecretUnreadable { user: String, file: String, settings: ComponentName },
    #[error("{other} needs {name} here: remove {other} first")]
    StillNeeded { name: ComponentName, other: ComponentName },
    #[error("{other} needs {name} {least} or later here: roll {other} back first")]
    TooOldForOther { name: ComponentName, other: ComponentName, least: String },
    #[error("its needs form a cycle ({}): remove one of them", chain(.0))]
    Cycle(Vec<ComponentName>),
    #[error("it needs {wanted}, and this machine has {version}")]
    NeedTooOld { wanted: String, version: String },
    #[error("it needs {wanted}, which is not installed here yet")]
    NeedNotInstalled { wanted: String },
    #[error("it needs {wanted}, which is not in this machine's agent.toml")]
    NeedNotListed { wanted: String },
    #[error("it needs {0}, which does not run")]
    NeedDown(ComponentName),
    #[error("it waits for {0}")]
    AwaitsVariables(ComponentName),
}

fn chain(names: &[ComponentName]) -> String {
    let names: Vec<&str> = names.iter().map(ComponentName::as_str).collect();
    names.join(" needs ")
}

/// Why this machine could not try a kernel or a system, or could not fall back from it.
#[derive(Debug, thiserror::Error)]
pub enum Unbootable {
    #[error("it has [boot], so its kind must be kernel or system")]
    WrongKind,
    #[error("{0} cannot be read")]
    NoBootId(PathBuf),
    #[error(
        "no boot partition is mounted at {}: mount it, or name it in `boot.partition` in agent.toml",
        places.join(", ")
    )]
    NoPartition { places: Vec<String> },
    #[error(
        "this machine was not started by systemd-boot, as far as /sys/firmware/efi/efivars says: use hooks for another loader"
    )]
    OtherLoader,
    #[error("the loader always starts {0}: run `bootctl set-default ''`")]
    DefaultEntry(String),
    #[error("`default` in {0} would override the trial and its fallback: take it out")]
    DefaultInFile(PathBuf),
    #[error("the component {0} has this machine's boot entries, and only one can")]
    OtherComponent(String),
    #[error("{0} has no entry to fall back to")]
    NoFallback(PathBuf),
    #[error("the boot partition {0} cannot be written: {1}")]
    Unwritable(PathBuf, #[source] io::Error),
    #[error(
        "it needs {wanted} MiB on the boot partition {partition}, and {free} MiB are free: remove old kernels"
    )]
    PartitionFull { partition: PathBuf, wanted: u64, free: u64 },
    #[error("its modules cannot be checked: {0}")]
    ModulesUnchecked(#[source] io::Error),
    #[error("its modules need {wanted} MiB in {root}, and {free} MiB are free")]
    NoRoomForModules { root: PathBuf, wanted: u64, free: u64 },
    #[error("{folder} has another {module}: give the kernel a release name of its own")]
    OtherModule { folder: PathBuf, module: String },
    #[error("Secure Boot is on, and `sbverify` is not there to check the kernel: install sbsigntool")]
    NoVerifier,
    #[error("the kernel's signature cannot be checked: {0}")]
    SignatureUnchecked(#[source] io::Error),
    #[error("the firmware would refuse {0}: Secure Boot is on, and no key that it trusts has signed it")]
    Unsigned(PathBuf),
}
