//! The `[[receiver]]` sections of the configuration, and `[notifications]`.
//!
//! A receiver is a destination for notifications, such as a Slack channel, with a filter on what it gets. The validated
//! types come first, then the sections as they are written, and their checks.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use groundswell_http::post::{Endpoint, EndpointError, UrlError, parse_url};
use groundswell_http::secret::{Secret, SecretError};
use groundswell_protocol::trust::names::{BadName, ComponentName};
use groundswell_release::definition::values::{Time, command_line};
use groundswell_release::diagnostics::Diagnostics;
use groundswell_release::nearest::nearest;
use groundswell_units::formatting::span;
use lettre::message::Mailbox;
use serde::{Deserialize, Serialize};
use toml::Spanned;

use crate::values::{Texts, endpoint};
use crate::window::{LocalWindow, WindowError};

const RECEIVERS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;
const DEFAULT_LOST_AFTER: Duration = Duration::from_secs(300);
const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
pub const SMTP_SCHEMES: [&str; 3] = ["smtp", "smtps", "smtp+plain"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Info,
    Warning,
    Critical,
}

impl Severity {
    pub const ALL: [Self; 3] = [Self::Info, Self::Warning, Self::Critical];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// What a notification is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    Started,
    Finished,
    RolledBack,
    Held,
    ApprovalWanted,
    MachineLost,
    PolicyExpires,
    Unhealthy,
    ReplicaMissing,
    MachineBehind,
    DiskLow,
    TaskFailed,
    HostDown,
    CertificateExpires,
    BackupOverdue,
    DataSetAside,
    Failover,
    /// Somebody ran `swell notifications test`.
    Test,
}

impl EventKind {
    /// The events that a receiver can choose from.
    pub const ALL: [Self; 17] = [
        Self::Started,
        Self::Finished,
        Self::RolledBack,
        Self::Held,
        Self::ApprovalWanted,
        Self::MachineLost,
        Self::PolicyExpires,
        Self::Unhealthy,
        Self::ReplicaMissing,
        Self::MachineBehind,
        Self::DiskLow,
        Self::TaskFailed,
        Self::HostDown,
        Self::CertificateExpires,
        Self::BackupOverdue,
        Self::DataSetAside,
        Self::Failover,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Finished => "finished",
            Self::RolledBack => "rolled_back",
            Self::Held => "held",
            Self::ApprovalWanted => "approval_wanted",
            Self::MachineLost => "machine_lost",
            Self::PolicyExpires => "policy_expires",
            Self::Unhealthy => "unhealthy",
            Self::ReplicaMissing => "replica_missing",
            Self::MachineBehind => "machine_behind",
            Self::DiskLow => "disk_low",
            Self::BackupOverdue => "backup_overdue",
            Self::DataSetAside => "data_set_aside",
            Self::Failover => "failover",
            Self::TaskFailed => "task_failed",
            Self::HostDown => "host_down",
            Self::CertificateExpires => "certificate_expires",
            Self::Test => "test",
        }
    }

    /// Whether it is about what runs, rather than about a rollout or the fleet's members and keys.
    pub fn is_trouble(self) -> bool {
        matches!(
            self,
            Self::Unhealthy
                | Self::ReplicaMissing
                | Self::MachineBehind
                | Self::DiskLow
                | Self::BackupOverdue
                | Self::DataSetAside
                | Self::Failover
                | Self::TaskFailed
                | Self::HostDown
                | Self::CertificateExpires
        )
    }

    /// Whether it stays open until its cause ends.
    pub fn lasts(self) -> bool {
        !matches!(self, Self::Started | Self::Finished | Self::Test)
    }
}

#[derive(Clone, Debug)]
pub struct NotificationsConfig {
    pub receivers: Vec<Receiver>,
    /// How long a machine must be silent before it is reported as lost.
    pub lost_after: Duration,
    /// The address of the web page, for links in messages.
    pub page: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Receiver {
    /// Machines treat receivers with the same name as one.
    pub name: String,
    pub channel: Channel,
    /// The minimum severity that it receives.
    pub severity: Severity,
    /// The events that it gets. Empty means all.
    pub events: Vec<EventKind>,
    /// The components whose events it gets. Empty means all.
    pub components: Vec<ComponentName>,
    /// The hours in which it gets only critical messages, each as written and as parsed.
    pub quiet: Vec<(String, Vec<LocalWindow>)>,
    /// It gets only what is still open after this time.
    pub after: Duration,
}

/// How a message reaches a receiver.
#[derive(Clone, Debug)]
pub enum Channel {
    Webhook(Endpoint),
    Slack(Endpoint),
    PagerDuty { endpoint: Endpoint, key: Secret },
    Email(Mail),
    Command(Vec<String>),
}

#[derive(Clone, Debug)]
pub struct Mail {
    pub server: Secret,
    pub password: Option<Secret>,
    pub from: Mailbox,
    pub to: Vec<Mailbox>,
}

impl Channel {
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Webhook(_) => "webhook",
            Self::Slack(_) => "slack",
            Self::PagerDuty { .. } => "pagerduty",
            Self::Email(_) => "email",
            Self::Command(_) => "command",
        }
    }
}

impl Receiver {
    pub fn is_quiet(&self, unix_s: u64) -> bool {
        self.quiet.iter().flat_map(|(_, windows)| windows).any(|window| window.is_open(unix_s))
    }

    /// Describes the receiver's filter, in words that complete "It gets".
    pub fn describe(&self) -> String {
        let level = match self.severity {
            Severity::Info => "every severity",
            Severity::Warning => "warning and critical",
            Severity::Critical => "critical",
        };
        let mut parts = vec![level.to_owned()];
        if !self.events.is_empty() {
            let names: Vec<_> = self.events.iter().map(|event| event.as_str()).collect();
            parts.push(format!("only {}", names.join(", ")));
        }
        if !self.components.is_empty() {
            let names: Vec<_> = self.components.iter().map(ComponentName::as_str).collect();
            parts.push(format!("components {}", names.join(", ")));
        }
        if !self.after.is_zero() {
            let after_ms = self.after.as_secs().saturating_mul(1000);
            parts.push(format!("if still open after {}", span(after_ms)));
        }
        if !self.quiet.is_empty() {
            let windows: Vec<_> = self.quiet.iter().map(|(written, _)| written.as_str()).collect();
            parts.push(format!("quiet {}", windows.join(", ")));
        }
        parts.join("; ")
    }

    /// Whether `severity` or `after` filters out every event of this kind.
    fn never_gets(&self, event: EventKind) -> bool {
        match event {
            EventKind::Started | EventKind::Finished => {
                self.severity > Severity::Info || !self.after.is_zero()
            }
            EventKind::Held
            | EventKind::ApprovalWanted
            | EventKind::MachineBehind
            | EventKind::DiskLow
            | EventKind::BackupOverdue
            | EventKind::DataSetAside
            | EventKind::Failover
            | EventKind::CertificateExpires
            | EventKind::TaskFailed => self.severity > Severity::Warning,
            _ => false,
        }
    }

    /// Checks that this machine has the receiver's program and secrets. Blocks, and sends nothing.
    pub fn check_machine(&self) -> Result<(), ReceiverError> {
        if let Channel::Command(command) = &self.channel
            && command[0].contains('/')
        {
            rustix::fs::access(&command[0], rustix::fs::Access::EXEC_OK)
                .map_err(|error| ReceiverError::Program { program: command[0].clone(), error })?;
        }
        check_secrets(&self.channel)
    }
}

/// Why this machine could not deliver to a receiver.
#[derive(Debug, thiserror::Error)]
pub enum ReceiverError {
    #[error("{program} cannot be run: {error}")]
    Program { program: String, error: rustix::io::Errno },
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    MailServer(#[from] UrlError),
}

/// Checks that the channel's files can be read and make sense. Sends nothing.
fn check_secrets(channel: &Channel) -> Result<(), ReceiverError> {
    match channel {
        Channel::Webhook(endpoint) | Channel::Slack(endpoint) => {
            endpoint.read()?;
        }
        Channel::PagerDuty { endpoint, key } => {
            endpoint.read()?;
            key.read()?;
        }
        Channel::Email(mail) => {
            parse_url(&mail.server.read()?, &SMTP_SCHEMES)?;
            if let Some(password) = &mail.password {
                password.read()?;
            }
        }
        Channel::Command(_) => {}
    }
    Ok(())
}

/// `[notifications]` before validation.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NotificationsFile {
    /// How long a machine must be silent, or behind, before it is reported. Idle machines may be heard only every two
    /// minutes, so less than three minutes suits only fleets in which all machines are linked. Default: 5 min.
    lost_after: Option<Spanned<Time>>,
    /// The URL of the fleet's web page, for links in messages. Default: where `swell web` listens, `"http://127.0.0.1:9748"`.
    page: Option<Spanned<String>>,
}

/// One `[[receiver]]` before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReceiverFile {
    /// Up to 64 letters, digits, `-`, `_` and `.`. Machines treat receivers with the same name as one, so only one
    /// machine sends each message. Default: its kind, such as `slack`.
    name: Option<String>,
    /// A URL that gets each message as JSON, by POST. Any status from 200 to 299 counts as delivered.
    webhook: Option<String>,
    /// The URL of an incoming webhook of Slack.
    slack: Option<String>,
    /// An integration key for PagerDuty's Events API v2. Incidents are resolved when the problem goes away.
    pagerduty: Option<String>,
    /// Addresses that get each message as plain text. It needs `from`.
    email: Option<Texts>,
    /// A command that runs as the agent's user. It gets the message as JSON on its input, and each field in a variable
    /// such as `SWELL_MESSAGE_TITLE`. Exit code 0 counts as delivered.
    #[serde(default, deserialize_with = "command_line")]
    run: Vec<String>,
    /// For `pagerduty`: the address of another region. Default: `"https://events.pagerduty.com/v2/enqueue"`.
    url: Option<String>,
    /// For `webhook`, `slack` and `pagerduty`: further HTTP headers, such as `{ Authorization = "file:hook.token" }`.
    headers: Option<BTreeMap<String, String>>,
    /// For `webhook`, `slack` and `pagerduty`: an HTTP proxy, as `http://[USER:PASSWORD@]HOST:PORT`.
    proxy: Option<String>,
    /// For `email`: the mail server. `smtp://[USER@]HOST[:PORT]` requires STARTTLS and uses port 587, `smtps://` uses TLS
    /// and port 465, and `smtp+plain://` no encryption and port 25. A path sets the name with which the agent greets the
    /// server. Default: `"smtp+plain://localhost"`.
    smtp: Option<String>,
    /// For `email`: the sender's address.
    from: Option<String>,
    /// For `email`: the password of the user in `smtp`.
    password: Option<String>,
    /// The minimum severity that it receives: `"info"`, `"warning"` or `"critical"`. Default: `"info"`, but `"warning"`
    /// for PagerDuty without `events`.
    severity: Option<String>,
    /// The events that it gets: `unhealthy`, `replica_missing`, `machine_behind`, `disk_low`, `task_failed`, `machine_lost`, `started`,
    /// `finished`, `rolled_back`, `held`, `approval_wanted`, `policy_expires`, `backup_overdue`, `data_set_aside`, `failover`, `host_down` or `certificate_expires`. Default: all.
    events: Option<Texts>,
    /// It gets only the events of these components, and those that concern no component. Default: all.
    components: Option<Texts>,
    /// Windows in which only critical messages are sent, such as `"22:00-07:00 Europe/Berlin"`. The others follow
    /// afterwards if they are still true.
    quiet: Option<Texts>,
    /// It gets only what is still unresolved after this time, which makes it an escalation step. Default: at once.
    after: Option<Time>,
}

/// Why a `[[receiver]]` section is refused. It quotes no secret.
#[derive(Debug, thiserror::Error)]
enum SectionError {
    #[error("a machine has at most {RECEIVERS_MAX} receivers")]
    TooMany,
    #[error("{0:?} cannot name a receiver: use up to {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`")]
    Name(String),
    #[error("two receivers are named {0}: give this one another `name`")]
    RepeatedName(String),
    #[error(
        "a receiver needs exactly one of `webhook`, `slack`, `pagerduty`, `email` and `run`, as in \
         webhook = \"https://example.org/hook\""
    )]
    NotOneChannel,
    #[error("`{key}` means nothing to a receiver of the kind {kind}: remove it")]
    ForeignKey { key: &'static str, kind: &'static str },
    #[error("{written:?} is not {what}{near}: there are {}", .names.join(", "))]
    UnknownChoice { written: String, what: &'static str, near: String, names: Vec<&'static str> },
    #[error("`severity` or `after` keeps every `{}` from this receiver: leave one of them out", .0.as_str())]
    FilteredOut(EventKind),
    #[error("components: {0}")]
    Component(#[from] BadName),
    #[error("quiet: {0}")]
    Quiet(#[from] WindowError),
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error("`pagerduty` takes the integration key of Events API v2; an address goes into `url`")]
    NoIntegrationKey,
    #[error("`pagerduty` is no key; for a file write pagerduty = \"file:PATH\"")]
    PathAsKey,
    #[error("{0:?} is not a mail address such as ops@example.org")]
    MailAddress(String),
    #[error("a mail needs a sender, as in from = \"swell@example.org\"")]
    NoSender,
    #[error("`email` has no address")]
    NoRecipient,
    #[error("smtp: {0}")]
    Smtp(UrlError),
    #[error("`password` needs a user, as in smtp = \"smtp://swell@mail.example.org\"")]
    PasswordWithoutUser,
}

/// Validates `[notifications]` and the receivers. A receiver with a mistake is recorded and left out.
pub(super) fn check(
    file: NotificationsFile,
    sections: &[Spanned<ReceiverFile>],
    base: &Path,
    diagnostics: &mut Diagnostics<'_>,
) -> NotificationsConfig {
    let mut receivers: Vec<Receiver> = Vec::new();
    for section in sections.iter().take(RECEIVERS_MAX + 1) {
        let mistake = match section.get_ref().check(base) {
            Err(mistake) => mistake,
            Ok(_) if receivers.len() == RECEIVERS_MAX => SectionError::TooMany,
            Ok(receiver) if receivers.iter().any(|other| other.name == receiver.name) => {
                SectionError::RepeatedName(receiver.name)
            }
            Ok(receiver) => {
                receivers.push(receiver);
                continue;
            }
        };
        diagnostics.add_error(Some(section.span()), mistake.to_string());
    }

    if let Some(time) = file.lost_after.as_ref().filter(|time| time.get_ref().0 < Duration::from_secs(1)) {
        diagnostics.add_error(
            Some(time.span()),
            "lost_after must be a second or more, as in lost_after = \"5 min\"",
        );
    }
    if let Some(page) = &file.page
        && let Err(why) = parse_url(page.get_ref().trim(), &["https", "http"])
    {
        diagnostics.add_error(Some(page.span()), format!("page: {why}"));
    }
    NotificationsConfig {
        receivers,
        lost_after: file.lost_after.map_or(DEFAULT_LOST_AFTER, |time| time.into_inner().0),
        page: file.page.map(|page| page.get_ref().trim().to_owned()),
    }
}

/// Finds one of `choices` by its name, in any case and with any separator.
fn choose<T: Copy>(
    written: &str,
    choices: &[T],
    name: fn(T) -> &'static str,
    what: &'static str,
) -> Result<T, SectionError> {
    let wanted = written.trim().to_lowercase().replace([' ', '-'], "_");
    choices.iter().copied().find(|choice| name(*choice) == wanted).ok_or_else(|| {
        let names: Vec<&str> = choices.iter().copied().map(name).collect();
        let near =
            nearest(&wanted, &names).map(|near| format!(" (did you mean {near}?)")).unwrap_or_default();
        SectionError::UnknownChoice { written: written.to_owned(), what, near, names }
    })
}

impl ReceiverFile {
    fn check(&self, base: &Path) -> Result<Receiver, SectionError> {
        let channel = self.channel(base)?;
        self.check_keys_fit(&channel)?;
        let name = self.name(&channel)?;
        let events = self.events()?;
        let severity = match &self.severity {
            Some(written) => choose(written, &Severity::ALL, Severity::as_str, "a severity")?,
            None if events.is_empty() && matches!(channel, Channel::PagerDuty { .. }) => Severity::Warning,
            None => Severity::Info,
        };
        let receiver = Receiver {
            name,
            channel,
            severity,
            events,
            components: self.components()?,
            quiet: self.quiet_hours()?,
            after: self.after.map_or(Duration::ZERO, |time| time.0),
        };

        if let Some(event) = receiver.events.iter().find(|event| receiver.never_gets(**event)) {
            return Err(SectionError::FilteredOut(*event));
        }
        Ok(receiver)
    }

    fn name(&self, channel: &Channel) -> Result<String, SectionError> {
        let name = self.name.as_deref().unwrap_or(channel.kind()).trim().to_lowercase();
        let is_allowed = |letter: char| letter.is_alphanumeric() || "-_.".contains(letter);
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(is_allowed) {
            return Err(SectionError::Name(name));
        }
        Ok(name)
    }

    fn events(&self) -> Result<Vec<EventKind>, SectionError> {
        let names = Texts::split_at_commas(self.events.as_ref());
        names.map(|name| choose(name, &EventKind::ALL, EventKind::as_str, "an event")).collect()
    }

    fn components(&self) -> Result<Vec<ComponentName>, SectionError> {
        let names = Texts::split_at_commas(self.components.as_ref());
        names.map(|name| Ok(ComponentName::new(&name.to_lowercase())?)).collect()
    }

    fn quiet_hours(&self) -> Result<Vec<(String, Vec<LocalWindow>)>, SectionError> {
        let mut quiet = Vec::new();
        for written in Texts::all(self.quiet.as_ref()) {
            quiet.push((written.to_owned(), LocalWindow::read(written)?));
        }
        Ok(quiet)
    }

    fn channel(&self, base: &Path) -> Result<Channel, SectionError> {
        match (&self.webhook, &self.slack, &self.pagerduty, &self.email, &self.run[..]) {
            (Some(url), None, None, None, []) => Ok(Channel::Webhook(self.endpoint(url, base)?)),
            (None, Some(url), None, None, []) => Ok(Channel::Slack(self.endpoint(url, base)?)),
            (None, None, Some(key), None, []) => self.pagerduty(key, base),
            (None, None, None, Some(_), []) => self.mail(base).map(Channel::Email),
            (None, None, None, None, [program, ..]) => {
                let mut command = self.run.clone();
                if program.contains('/') {
                    command[0] = base.join(program).display().to_string();
                }
                Ok(Channel::Command(command))
            }
            _ => Err(SectionError::NotOneChannel),
        }
    }

    fn endpoint(&self, url: &str, base: &Path) -> Result<Endpoint, EndpointError> {
        endpoint(url, self.headers.as_ref(), self.proxy.as_deref(), base)
    }

    fn pagerduty(&self, key: &str, base: &Path) -> Result<Channel, SectionError> {
        if key.trim().is_empty() || key.contains("://") {
            return Err(SectionError::NoIntegrationKey);
        }
        if !key.trim().starts_with("file:") && key.contains(['/', '.']) {
            return Err(SectionError::PathAsKey);
        }
        let endpoint = self.endpoint(self.url.as_deref().unwrap_or(PAGERDUTY_URL), base)?;
        Ok(Channel::PagerDuty { endpoint, key: Secret::new(key, base) })
    }

    /// Refuses keys that belong to another kind of channel.
    fn check_keys_fit(&self, channel: &Channel) -> Result<(), SectionError> {
        let settings: &[&str] = match channel {
            Channel::Webhook(_) | Channel::Slack(_) => &["headers", "proxy"],
            Channel::PagerDuty { .. } => &["url", "headers", "proxy"],
            Channel::Email(_) => &["smtp", "from", "password"],
            Channel::Command(_) => &[],
        };
        let given = [
            ("url", self.url.is_some()),
            ("headers", self.headers.is_some()),
            ("proxy", self.proxy.is_some()),
            ("smtp", self.smtp.is_some()),
            ("from", self.from.is_some()),
            ("password", self.password.is_some()),
        ];
        match given.iter().find(|(name, is_given)| *is_given && !settings.contains(name)) {
            Some((key, _)) => Err(SectionError::ForeignKey { key, kind: channel.kind() }),
            None => Ok(()),
        }
    }

    fn mail(&self, base: &Path) -> Result<Mail, SectionError> {
        let bad_address = |text: &str| SectionError::MailAddress(text.to_owned());
        let mut to = Vec::new();
        for text in Texts::all(self.email.as_ref()) {
            let list = text.trim_end_matches([',', ';']).replace(';', ",");
            to.extend(list.parse::<lettre::message::Mailboxes>().map_err(|_| bad_address(text))?);
        }
        let from = self.from.as_deref().ok_or(SectionError::NoSender)?;
        let server = Secret::new(self.smtp.as_deref().unwrap_or("smtp+plain://localhost"), base);
        if let Secret::Text(url) = &server {
            let url = parse_url(url, &SMTP_SCHEMES).map_err(SectionError::Smtp)?;
            if self.password.is_some() && url.username().is_empty() {
                return Err(SectionError::PasswordWithoutUser);
            }
        }
        if to.is_empty() {
            return Err(SectionError::NoRecipient);
        }
        let password = self.password.as_deref().map(|password| Secret::new(password, base));
        Ok(Mail { server, password, from: from.trim().parse().map_err(|_| bad_address(from))?, to })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{Config, Diagnostic};

    fn read(lines: &str) -> Result<Receiver, Diagnostic> {
        let config =
            Config::parse(&format!("data = 'd'\nfleet = 'f'\n[[receiver]]\n{lines}"), Path::new("/etc/g"));
        config
            .map(|mut config| config.notifications.receivers.remove(0))
            .map_err(|mut mistakes| mistakes.remove(0))
    }

    #[test]
    fn receivers_are_read_as_people_write_them() {
        let mail = read(
            "email = 'Ann <a@example.org>; b@example.org'\nfrom = 's@example.org'\nseverity = 'Warning'
            events = 'Rolled back, machine-lost'\ncomponents = ['WEB']\nquiet = '22:00-07:00 UTC+1'",
        )
        .unwrap();
        assert_matches!(&mail.channel, Channel::Email(mail) if mail.to.len() == 2);
        assert_eq!(
            mail.describe(),
            "warning and critical; only rolled_back, machine_lost; components web; quiet 22:00-07:00 UTC+1"
        );
        // 1_800_000_000 is 08:00 UTC.
        assert_eq!(
            [0, 12, 13, 21, 22].map(|hours| mail.is_quiet(1_800_000_000 + hours * 3_600)),
            [false, false, true, true, false]
        );
        let slack =
            read("slack = 'https://hooks.example.org/T0/sesame'\nheaders = { A = 'file:a' }").unwrap();
        let shown = format!("{slack:?}");
        assert!(!shown.contains("sesame") && shown.contains("file:/etc/g/a"), "{shown}");
    }

    #[test]
    fn mistakes_are_named_and_secrets_are_not() {
        for (lines, words) in [
            ("name = 'a'", "exactly one of"),
            ("slack = 'hooks.example.org/sesame'", "must begin with https://"),
            ("webhook = 'http://a'\nheaders = { 'a b' = 'sesame' }", "HTTP does not allow"),
            ("pagerduty = 'https://sesame'", "integration key"),
            ("pagerduty = 'sesame.key'", "file:PATH"),
            ("email = 'ops'\nfrom = 'a@b'", "not a mail address"),
            ("email = 'a@b'", "needs a sender"),
            ("email = 'a@b'\nfrom = 'a@b'\nsmtp = 'mail:587'", "must begin with smtp://"),
            ("run = 'x'\nsmtp = 'smtp://a'", "means nothing"),
            ("run = 'x'\nevents = ['startd']", "did you mean started"),
            ("run = 'x'\nevents = 'finished'\nafter = '5 min'", "keeps every `finished`"),
            ("run = 'x'\n[[receiver]]\nrun = 'y'", "two receivers are named command"),
        ] {
            let mistake = read(lines).unwrap_err().to_string();
            assert!(mistake.contains(words) && !mistake.contains("sesame"), "{mistake}");
        }
    }
}
