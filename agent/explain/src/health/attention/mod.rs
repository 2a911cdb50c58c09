//! What needs an operator: where, since when, why, after which change, and what may mend it.

mod causes;
mod failed_releases;
mod outages;
mod remedies;
mod survey;

use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{Change, TroubleKind};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::roughly;
use serde::Serialize;

use self::survey::Survey;
use super::components::Installation;
use super::operation::{Operation, Verb};
use crate::{Severity, Wording};

/// The same trouble on one machine or several.
#[derive(Clone, Debug, Serialize)]
pub struct Item {
    pub kind: TroubleKind,
    /// What is wrong and where, as in `web is unhealthy on web-3`.
    pub title: String,
    pub component: Option<ComponentName>,
    /// The machines' ring, if the fleet has more than one.
    pub environment: String,
    /// The machines that have it. The first is the one where it began, which `why` and `change` are from.
    pub machines: Vec<NodeId>,
    pub since_unix_ms: Option<u64>,
    pub why: String,
    /// The last change before it began.
    pub change: Option<Change>,
    /// The last change on any of the machines since it began.
    pub later_change: Option<Change>,
    /// When its silence ends, in Unix seconds.
    pub silenced_until: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutId>,
    /// The operations that may mend it, the likeliest first.
    #[serde(serialize_with = "command_lines")]
    pub remedies: Vec<Operation>,
    /// What to do where no command of ours helps.
    pub advice: Option<String>,
    /// A component that it uses and that is down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<ComponentName>,
    #[serde(skip)]
    pub uses: Vec<ComponentName>,
    /// What a menu offers without recommending it: tasks, which may do anything, and remedies that miss the cause.
    #[serde(skip)]
    pub offers: Vec<Operation>,
}

fn command_lines<S: serde::Serializer>(operations: &[Operation], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(operations.iter().map(Operation::command_line))
}

impl Item {
    fn new(kind: TroubleKind, title: String, why: String) -> Self {
        Self {
            kind,
            title,
            component: None,
            environment: String::new(),
            machines: Vec::new(),
            since_unix_ms: None,
            why,
            change: None,
            later_change: None,
            silenced_until: None,
            rollout: None,
            remedies: Vec::new(),
            advice: None,
            cause: None,
            uses: Vec::new(),
            offers: Vec::new(),
        }
    }

    /// Whether it is about the component, or about a machine that has the component and does not answer.
    pub fn concerns(&self, component: &str, installations: &[Installation<'_>]) -> bool {
        if self.component.as_ref().is_some_and(|name| name.as_str() == component) {
            return true;
        }
        self.kind == TroubleKind::Unanswered
            && installations.iter().any(|installation| {
                installation.component.as_str() == component && self.machines.contains(&installation.node())
            })
    }

    pub fn severity(&self) -> Severity {
        if self.is_severe() && self.silenced_until.is_none() { Severity::Bad } else { Severity::Warn }
    }

    /// Returns what is known of it, in the order in which every view shows that.
    pub fn facts(&self, wording: &Wording) -> Vec<Fact> {
        let silenced = self.silenced_until.map(|until| format!("until {}", wording.time(until)));
        let texts = [
            (FactKind::Since, self.since(wording)),
            (FactKind::Why, Some(self.why.clone())),
            (FactKind::ChangeBefore, self.last_change()),
            (FactKind::ChangeSince, self.done_since(wording)),
            (FactKind::Silenced, silenced),
        ];
        texts.into_iter().filter_map(|(kind, text)| Some(Fact { kind, text: text? })).collect()
    }

    /// Returns what to try, as text: the remedies' command lines and the advice, the likeliest first.
    pub fn suggestions(&self) -> Vec<String> {
        let mut suggestions: Vec<String> = self.remedies.iter().map(Operation::command_line).collect();
        if let Some(advice) = &self.advice {
            // Reading logs mends nothing.
            let mending = self.remedies.iter().take_while(|remedy| remedy.verb != Verb::Logs).count();
            suggestions.insert(mending, advice.clone());
        }
        suggestions
    }

    /// Returns all that a menu offers for it: its remedies, its other offers, and a silence.
    pub fn operations(&self, wording: &Wording) -> Vec<Operation> {
        let mut operations = self.remedies.clone();
        operations.extend_from_slice(&self.offers);
        operations.extend(self.silence(wording));
        operations
    }

    /// Whether clients may notice it, or nobody would be told if they did.
    pub fn is_severe(&self) -> bool {
        self.kind <= TroubleKind::ReplicaMissing
    }

    /// Says when it began, as in `03:12:09 CET (4 min)`.
    pub fn since(&self, wording: &Wording) -> Option<String> {
        let since = self.since_unix_ms? / 1000;
        Some(format!("{} ({})", wording.time_of_day(since), roughly(wording.now.saturating_sub(since))))
    }

    /// Describes the change before it, as in `site switched from 2 to 3, 40 s before`.
    pub fn last_change(&self) -> Option<String> {
        let (change, since) = self.change.as_ref().zip(self.since_unix_ms)?;
        let before = roughly(since.saturating_sub(change.unix_ms) / 1000);
        Some(format!("{} {}, {before} before", change.component, change.what))
    }

    /// Describes the last change since, as in `web restarted by an operator, 5 s ago`.
    pub fn done_since(&self, wording: &Wording) -> Option<String> {
        let change = self.later_change.as_ref()?;
        Some(format!(
            "{} {}, {} ago",
            change.component,
            change.what,
            roughly(wording.now.saturating_sub(change.unix_ms / 1000))
        ))
    }

    /// Returns the operation that silences its notifications for an hour, if it causes any that can be silenced.
    pub fn silence(&self, wording: &Wording) -> Option<Operation> {
        let is_notified = self.kind.is_urgent()
            || matches!(self.kind, TroubleKind::ReplicaMissing | TroubleKind::Unanswered);
        if !is_notified || self.silenced_until.is_some() {
            return None;
        }

        let operation = Operation::new(Verb::Silence).with("1h");
        let operation = match (&self.component, &self.machines[..]) {
            (Some(component), [node]) if self.kind.is_urgent() && self.kind != TroubleKind::Task => {
                operation.of(component).on(&wording.names.argument(node))
            }
            (Some(component), _) => operation.of(component),
            (None, [node]) => operation.on(&wording.names.argument(node)),
            (None, _) => return None,
        };
        Some(operation)
    }
}

/// One labelled line about an [`Item`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fact {
    pub kind: FactKind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FactKind {
    Since,
    Why,
    ChangeBefore,
    ChangeSince,
    Silenced,
}

impl FactKind {
    pub fn label(self) -> &'static str {
        match self {
            Self::Since => "since",
            Self::Why => "why",
            Self::ChangeBefore => "after",
            Self::ChangeSince => "then",
            Self::Silenced => "silenced",
        }
    }
}

/// Finds all that needs attention: the most urgent first, but each cause before its effects.
pub fn find(agent: &AgentStatus, installations: &[Installation<'_>], wording: &Wording) -> Vec<Item> {
    let survey = Survey::new(agent, installations, wording);
    let mut items = survey.items();
    // Where it is not known what uses what, the earlier trouble is the likelier cause.
    items.sort_by_key(|item| (item.silenced_until.is_some(), item.kind, item.since_unix_ms));
    survey.causes_first(items)
}

/// Says how many things need attention.
pub fn verdict(items: &[Item]) -> String {
    match items.len() {
        0 => "nothing needs attention".to_owned(),
        1 => "1 thing needs attention".to_owned(),
        things => format!("{things} things need attention"),
    }
}
