//! A message as each kind of receiver takes it. Text of users stays text in all of them.

use std::fmt::Write;

use groundswell_config::receivers::{EventKind, Severity};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::policy::FleetId;
use serde_json::{Value, json};

use super::outbox::Message;

/// Mattermost, which takes the same format, has the lower limit.
const SLACK_TEXT_MAX: usize = 12_000;
const SUMMARY_MAX: usize = 900;
/// Where `swell web` listens, on the reader's own computer.
const OWN_PAGE: &str = "http://127.0.0.1:9748";

/// The machine that sends a message, and its fleet.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) fleet: FleetId,
    pub(super) fleet_name: String,
    pub(super) node: NodeId,
    /// The machine's name.
    pub(super) machine: String,
    /// The address of the fleet's web page, for links.
    pub(super) page: Option<String>,
}

impl Origin {
    /// Returns the address at which the web page shows what the message is about.
    fn link(&self, message: &Message) -> Option<String> {
        let notice = &message.notice;
        let page = match &self.page {
            Some(page) => page.trim_end_matches('/'),
            None if notice.event.is_trouble() => OWN_PAGE,
            None => return None,
        };
        let path = if let Some(release) = &notice.release {
            format!("rollout?id={}", release.rollout)
        } else if let Some(component) = notice.component() {
            format!("component?name={component}")
        } else if let Some(node) = notice.machines().first() {
            format!("machine?name={}", node.short())
        } else {
            String::new()
        };
        Some(format!("{page}/{path}"))
    }

    /// Returns the key of the message's matter. It is the same from every machine, and for the message that resolves
    /// it.
    fn key(&self, message: &Message) -> String {
        format!("groundswell-{}-{}", self.fleet.0.short(), message.notice.key)
    }

    /// Returns an id that is the same from every machine, so that a receiver can recognise a duplicate.
    fn id(&self, message: &Message) -> String {
        Digest::of(format!("{} {}", self.key(message), message.revision()).as_bytes()).to_string()[..32]
            .to_owned()
    }
}

pub(super) fn title(message: &Message) -> String {
    let title = message.notice.title.replace(char::is_control, " ");
    if message.resolved { format!("Resolved: {title}") } else { title }
}

fn text(message: &Message) -> &str {
    match message.notice.event {
        _ if !message.resolved => &message.notice.text,
        EventKind::RolledBack => "Another release has followed, or the rollback has finished.",
        EventKind::Held => "It continues, is paused, or has finished.",
        EventKind::ApprovalWanted => "It is approved, or no longer waits for that.",
        EventKind::MachineLost => "All machines are heard again, or were retired.",
        EventKind::PolicyExpires => "The policy was renewed.",
        EventKind::Unhealthy => "It is healthy again, or was stopped or removed.",
        EventKind::ReplicaMissing => "The replicas that are wanted are there.",
        EventKind::MachineBehind => "The machines have caught up, or were pinned or retired.",
        EventKind::TaskFailed => "It runs again, or is no longer scheduled.",
        EventKind::HostDown => "It is served again, or the name was given up.",
        EventKind::CertificateExpires => "It was renewed, or the name is no longer served.",
        EventKind::Failover => "Its failover needs no more attention.",
        EventKind::DataSetAside => "The snapshot was removed, or its machine has left.",
        EventKind::BackupOverdue => "It is up to date again, or no longer wanted.",
        EventKind::DiskLow => "There is room again.",
        EventKind::Started | EventKind::Finished | EventKind::Test => "It is resolved.",
    }
}

fn time(message: &Message) -> String {
    let time =
        i64::try_from(message.notice.unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.unwrap_or_default().to_string()
}

fn shortened(text: &str, most: usize) -> String {
    if text.len() <= most {
        text.to_owned()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(most)])
    }
}

/// Formats a message for a webhook or a command.
pub(super) fn json(message: &Message, origin: &Origin) -> Value {
    let notice = &message.notice;
    let release = message.notice.release.as_ref();
    json!({
        "id": origin.id(message),
        "key": origin.key(message),
        "event": notice.event,
        "severity": notice.severity,
        "resolved": message.resolved,
        "title": title(message),
        "text": text(message),
        "time": time(message),
        "fleet": origin.fleet_name,
        "fleet_id": origin.fleet,
        "component": notice.component(),
        "machines": notice.subject.as_ref().map(|subject| &subject.machines),
        "version": release.map(|release| &release.version),
        "rollout": release.map(|release| release.rollout),
        "url": origin.link(message),
        "sender": origin.node,
    })
}

/// Returns a subject and a text for people, of one message or many.
pub(super) fn digest(messages: &[Message], origin: &Origin) -> (String, String) {
    let fleet = origin.fleet_name.replace(char::is_control, " ");
    if let [message] = messages {
        let how = if origin.page.is_some() { "" } else { "While `swell web` runs on your computer: " };
        let link = origin.link(message).map(|link| format!("\n{how}{link}")).unwrap_or_default();
        return (format!("[{fleet}] {}", title(message)), format!("{}{link}", text(message)));
    }
    let mut list = String::new();
    for message in messages {
        let _ = writeln!(list, "{}: {}", message.notice.severity.as_str(), title(message));
    }
    let critical = messages
        .iter()
        .filter(|message| message.notice.severity == Severity::Critical && !message.resolved)
        .count();
    let critical = if critical == 0 { String::new() } else { format!(", {critical} critical") };
    (
        format!("[{fleet}] {} events{critical}", messages.len()),
        list + origin.page.as_deref().unwrap_or_default(),
    )
}

pub(super) fn slack(messages: &[Message], origin: &Origin) -> Value {
    // Slack reads `<…>` as links and mentions. Others that speak its format read a bare `@channel`.
    let escaped = |text: &str| {
        text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('@', "@\u{200b}")
    };
    let (subject, body) = digest(messages, origin);
    json!({ "text": shortened(&escaped(&format!("{subject}\n{body}")), SLACK_TEXT_MAX), "mrkdwn": false, "unfurl_links": false })
}

/// Formats a message for PagerDuty's Events API v2.
pub(super) fn pagerduty(message: &Message, origin: &Origin, routing_key: &str) -> Value {
    let notice = &message.notice;
    let key = origin.key(message);
    if message.resolved {
        return json!({ "routing_key": routing_key, "event_action": "resolve", "dedup_key": key });
    }
    let (subject, _) = digest(std::slice::from_ref(message), origin);
    let mut payload = json!({
        "summary": shortened(&subject, SUMMARY_MAX),
        "source": format!("groundswell fleet {}", origin.fleet_name),
        "severity": notice.severity,
        "timestamp": time(message),
        "class": notice.event,
        "custom_details": { "text": notice.text },
    });
    if let Some(component) = notice.component() {
        payload["component"] = json!(component);
    }
    let links: Vec<Value> =
        origin.link(message).iter().map(|link| json!({ "href": link, "text": "Groundswell" })).collect();
    json!({ "routing_key": routing_key, "event_action": "trigger", "dedup_key": key, "payload": payload, "links": links })
}
