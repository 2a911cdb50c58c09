//! What is wrong with a value that cannot be read, and what to write instead. serde adds its place in the file.

use groundswell_protocol::bounds::{MANIFEST_LIST_MAX, REPLICAS_MAX};
use groundswell_protocol::trust::names::BadName;

use super::clients::EVERYONE;
use super::host_values::BadHost;
use super::hosts::HOSTS_MAX;
use super::reload::SIGNALS;
use super::values::INSTANCES_MAX;
use crate::fields::UnknownField;

/// Why a value of `component.toml`, or of an override in `agent.toml`, cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadValue {
    #[error(transparent)]
    UnknownField(#[from] UnknownField),
    #[error(transparent)]
    Name(#[from] BadName),
    #[error("{}", .0.message())]
    Table(Box<toml::de::Error>),

    // Values that many keys take.
    #[error("{0} is not a time: write a number and one unit in quotes, like \"200ms\", \"30s\" or \"5 min\"")]
    Time(String),
    #[error("{0} is not a size: write it like \"256 MiB\" or \"1.5 GB\"")]
    Size(String),
    #[error("{0} is not text in quotes, or a list of that")]
    Texts(String),
    #[error("{0} is not a number of cores from 0.01 to 4096: write it like 0.5 or \"500m\"")]
    Cpu(String),
    #[error(
        "{0} is not a TCP port from 1 to 65535, or an address: write it like 8080, \"127.0.0.1:8080\" or \"[::]:8080\""
    )]
    Address(String),
    #[error(
        "`instances` is a number from 1 to {INSTANCES_MAX}, or a rising range like {{ min = 1, max = 4 }}"
    )]
    Instances,
    #[error("{value} is not a capability: did you mean CAP_{near}?")]
    MisspeltCapability { value: String, near: String },
    #[error("{0} is not a capability: see capabilities(7)")]
    Capability(String),

    // `[model]`.
    #[error("[model] needs the `path` of its requests, like path = \"/predict\"")]
    ModelWithoutPath,
    #[error("`path` is the part of a URL between the port and any `?`, like \"/predict\"")]
    ModelPath,
    #[error("`tolerance` is 0 or more")]
    Tolerance,
    #[error("`shadow`, `ab` and `drift` need the proxy")]
    ProxyNeeded,
    #[error("for `drift`, answers need a `label` or a `score` in [model]")]
    DriftWithoutAnswers,
    #[error("this is a JSON pointer: write \"/{0}\"")]
    Pointer(String),
    #[error("{0} is not a number or a share: write it like 0.05 or \"5%\"")]
    Number(String),
    #[error("`{0}` is a share from 0 to 1: write it like 0.05 or \"5%\"")]
    Share(&'static str),
    #[error("`validation` has either a `file` or a `command`")]
    Validation,
    #[error("`by` is the name of a header, like \"X-User-Id\"")]
    AbHeader,
    #[error("`{key}` is \"{default}\" or \"{other}\"")]
    Choice { key: &'static str, default: &'static str, other: &'static str },

    // `[boot]`.
    #[error("with `kernel`, systemd-boot does the work of `{0}`: take one out")]
    HookBesideKernel(&'static str),
    #[error("`initrd`, `options` and `modules` need `kernel`")]
    KernelKeysAlone,
    #[error("[boot] needs `kernel`, or else install, verify, confirm and revert: `{0}` is missing")]
    HookMissing(&'static str),

    // `[ports]`.
    #[error("{0} is not a TCP port: `host` belongs above the first heading in brackets")]
    HostAmongPorts(String),
    #[error("`protocol` is \"http\", \"tcp\" or \"auto\", and `proxy_protocol` true or false")]
    Passing,
    #[error("`opened_by` is \"proxy\", \"agent\" or \"program\"")]
    OpenedBy,
    #[error(
        "`from` is \"everyone\" or \"environment\", or lists applications and address ranges, like [\"web\", \
         \"10.0.0.0/8\"]"
    )]
    Clients,
    #[error("{}: {why}", Self::Clients)]
    ClientName { why: BadName },
    #[error("to let all clients in, write from = \"{EVERYONE}\" and nothing else")]
    EveryoneAmongOthers,
    #[error("for all programs that connect to localhost, write \"127.0.0.1\" and \"::1\" in `from`")]
    Localhost,

    // Hosts and networks.
    #[error("{text:?} cannot be a host: {why}")]
    Host { text: String, why: BadHost },
    #[error("{0:?} is no IP address or network: write it like \"127.0.0.1\" or \"10.0.0.0/8\"")]
    Network(String),
    #[error("`authority` is \"own\", \"load_balancer\", or the https:// address of an ACME directory")]
    Authority,
    #[error("{0:?} cannot name an environment")]
    Environment(String),
    #[error("there are more than {HOSTS_MAX} hosts")]
    TooManyHosts,

    // `[container]`.
    #[error(
        "{0:?} is no volume: write \"data:/var/lib/app\" for state, \"./conf:/etc/app\" for files of the project, or \
         \"/srv:/srv:ro\" for the machine's"
    )]
    Volume(String),

    // `[metrics]` and `[scaling]`.
    #[error(
        "write a component's endpoint like metrics = {{ port = 9100, path = \"/metrics\" }}; the address of the \
         agent's own belongs above the first heading of agent.toml"
    )]
    Metrics,
    #[error("`port` of `metrics` is a port's name, or a number from 1 to 65535")]
    MetricsPort,
    #[error("`path` of `metrics` is like \"/metrics\", without a host or spaces")]
    MetricsPath,
    #[error("{0} is not a target: write a number above 0, like 100 or 2.5")]
    Target(String),
    #[error("{0} is not a share from 0 to 100 %: write it like \"10%\"")]
    Percentage(String),
    #[error(
        "write `queue` like {{ metric = \"jobs_waiting\", target = 10 }} or {{ command = [\"./queue-length\"], \
         target = 10 }}"
    )]
    Queue,

    // `[needs]`.
    #[error("a need is the least version in quotes, like \"1.4\", or \"*\" for any")]
    Need,
    #[error("a need names only the least version: write \">= 1.4\", or \"*\" for any")]
    NeedComparison,
    #[error("`optional` is true or false, without quotes")]
    NeedOptional,

    // `reload`.
    #[error(
        "write reload = \"restart\" or \"none\", or a table with signal = \"HUP\" or command = [\"./reload\"]"
    )]
    Reload,
    #[error("the signal is one of {}", SIGNALS.join(", "))]
    Signal,
    #[error("`reload` has a signal or a command, not both")]
    SignalAndCommand,
    #[error("`watch` is at most a minute: the plan's trial watches for longer")]
    Watch,

    // `replicas` and `[placement]`.
    #[error(
        "`replicas` is a number from 1 to {REPLICAS_MAX}, \"all\", or a rising range like {{ min = 2, max = 8 }}"
    )]
    Replicas,
    #[error(
        "to follow the load, `replicas` needs `min`, a higher `max`, and a target for each replica: cpu, memory, \
         requests or queue"
    )]
    LoadWithoutRange,
    #[error("`step` is a number from 1 on")]
    Step,
    #[error("`ahead` is true or false, without quotes")]
    Ahead,
    #[error("{0} is not a word, or a list of up to {MANIFEST_LIST_MAX}")]
    Words(String),
    #[error("write labels like {{ disk = \"ssd\", zone = [\"a\", \"b\"] }}")]
    Labels,
}

impl BadValue {
    pub(super) fn table(error: toml::de::Error) -> Self {
        Self::Table(Box::new(error))
    }
}
