//! The pages, and the words in which they name kinds of values.

use super::Page;

/// Each word, with the types and the `deserialize_with` functions that it stands for. An `s` makes its plural.
pub(super) const WORDS: &[(&str, &[&str])] = &[
    ("true or false", &["bool"]),
    ("integer", &["u8", "u16", "u32", "u64", "NonZeroU16"]),
    ("number", &["Amount"]),
    ("number or share", &["Number"]),
    ("share", &["Percentage"]),
    ("cores", &["Cpu"]),
    ("duration", &["Time", "Interval"]),
    ("size", &["Size", "Budget"]),
    ("share or size", &["FreeSpace"]),
    ("rate", &["Rate"]),
    ("text", &["String", "Capability", "Volume", "KeyHolder", "Dns", "Authority"]),
    ("text or list", &["Texts", "networks", "Clients"]),
    ("path", &["PathBuf"]),
    ("command", &["command_line", "Words"]),
    ("name or number", &["name_or_number"]),
    ("component name", &["ComponentName"]),
    ("public key", &["PublicKey", "Key"]),
    ("address", &["SocketAddr"]),
    ("port or address", &["Address"]),
    ("integer or table", &["Count"]),
];

pub const PAGES: [Page; 4] = [COMPONENT, AGENT, PLAN, LIMITS];

const COMPONENT: Page = Page {
    name: "component.md",
    prose: include_str!("component.md"),
    folders: &["agent/release/src/definition", "protocol/src/trust/manifest.rs"],
    root: "DefinitionFile",
    kinds: &[
        (
            "command",
            &[
                "ready.exec",
                "live.exec",
                "hooks.migrate",
                "hooks.backup",
                "hooks.before_switch",
                "hooks.after_switch",
                "hooks.before_rollback",
                "hooks.after_rollback",
                "hooks.replay",
            ],
        ),
        ("port or address", &["ports.NAME.address"]),
        ("name or number", &["metrics.port"]),
        ("text, list or table", &["host"]),
        ("name = table", &["processes", "https.environments"]),
        ("integer or [table](#replicas)", &["replicas"]),
        ("table", &["scaling.queue", "placement.require", "placement.prefer", "https.fronts"]),
        ("text or list", &["placement.beside", "placement.apart", "placement.tolerate"]),
        ("share", &["model.shadow.share", "model.shadow.agreement", "model.ab.share", "model.drift.above"]),
    ],
    hidden: &[],
};

const AGENT: Page = Page {
    name: "agent.md",
    prose: include_str!("agent.md"),
    folders: &["agent/config/src", "agent/api/src/components.rs", "agent/release/src/definition/types.rs"],
    root: "ConfigFile",
    kinds: &[
        ("[table](#allow)", &["component.allow"]),
        ("[table](component.md#resources)", &["component.resources"]),
        ("[table](component.md#metrics)", &["component.metrics"]),
        ("[table](component.md#scaling)", &["component.scaling"]),
        ("list of addresses", &["component.listen"]),
        ("port, address or list", &["front.http", "front.https"]),
        ("list", &["allow.ports"]),
        ("text or list", &["maintenance.components", "maintenance.window", "maintenance.paths"]),
    ],
    hidden: &[],
};

const PLAN: Page = Page {
    name: "plan.md",
    prose: include_str!("plan.md"),
    folders: &["protocol/src/trust", "protocol/src/measure"],
    root: "WrittenPlan",
    kinds: &[
        (
            "duration",
            &[
                "trial",
                "bake",
                "stage",
                "hold",
                "revert_spread",
                "keep_old",
                "busy",
                "soak",
                "rules.for",
                "objective.over",
            ],
        ),
        ("text", &["preset", "start", "time_zone", "lane", "rules.quantile"]),
        ("text or list", &["window", "blackout"]),
        ("list of text", &["waves", "rings", "approve"]),
        ("name = text", &["zone_times"]),
        ("name = [table](#ringname)", &["ring"]),
        ("[table](#unavailable)", &["unavailable"]),
        ("[table](#enough)", &["enough"]),
        ("[table](#later)", &["later"]),
        ("duration, or [table](#watch)", &["watch"]),
        ("[table](#canary)", &["canary"]),
        ("list of integers, or text", &["traffic"]),
        ("command", &["rules.command", "probes.exec.command"]),
        ("number or text", &["rules.above", "rules.below"]),
        ("true or text", &["rules.compare"]),
        ("share", &["rules.tolerance", "objective.target"]),
    ],
    // The serialised form of a plan.
    hidden: &[
        "ladder",
        "trial_s",
        "bake_s",
        "stage_s",
        "hold_s",
        "revert_spread_s",
        "keep_old_s",
        "busy_s",
        "order",
        "schedule",
    ],
};

const LIMITS: Page = Page {
    name: "limits.md",
    prose: include_str!("limits.md"),
    folders: &["protocol/src/trust"],
    root: "ReleaseLimits",
    kinds: &[("list of tables", &["ladder"])],
    // The file refuses these: `swell fleet rotate` sets them.
    hidden: &["emergency.keys", "emergency.threshold"],
};
