//! Resolves the `ID` argument (component, version or id prefix) to a rollout.

use groundswell_api::messages::AgentStatus;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::commands::ended_error;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_release::audiences::{describe, distinction, meant_by_component};
use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_list;

use crate::context::Context;
use crate::daemon::Daemon;

/// How many candidates an error names.
const CANDIDATES_SHOWN: usize = 6;

/// Selects a rollout by its component, its version or a prefix of its id. The default selects the newest.
#[derive(Clone, Debug, Default)]
pub struct RolloutSelector {
    id: Option<String>,
}

/// Fetches the agent's history of rollouts, newest first.
pub fn records(context: &Context) -> Result<Vec<RolloutRecord>, Problem> {
    context.daemon()?.request(async |client| client.rollouts().await)
}

/// A rollout that the node still tracks, or its record in the agent's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RolloutMatch<'a> {
    Tracked(&'a RolloutStatus),
    Past(Box<RolloutRecord>),
}

impl RolloutMatch<'_> {
    fn past(record: &RolloutRecord) -> Self {
        Self::Past(Box::new(record.clone()))
    }

    /// Returns `3f2a91c0 (web 1.2.0)`, with the audience if that is not everybody.
    fn label(&self) -> String {
        match self {
            Self::Tracked(RolloutStatus { rollout, component, version, select, .. })
                if distinction(select).is_some() =>
            {
                format!("{} ({component} {version}, for {})", rollout.0.short(), describe(select))
            }
            Self::Tracked(RolloutStatus { rollout, component, version, .. }) => {
                format!("{} ({component} {version})", rollout.0.short())
            }
            Self::Past(record) => {
                format!("{} ({} {})", record.rollout.0.short(), record.component, record.version)
            }
        }
    }
}

/// Returns a sort key across components, newest last. A live rollout without a start time counts as newest.
pub fn recency_key(began_unix_ms: Option<u64>, is_live: bool, sequence: u64) -> (u64, u64) {
    (began_unix_ms.unwrap_or(if is_live { u64::MAX } else { 0 }), sequence)
}

impl RolloutSelector {
    /// Returns the agent's status, with the votes of the rollout that is meant.
    pub fn status_with_votes(&self, daemon: &Daemon) -> Result<AgentStatus, Problem> {
        let mut agent = daemon.status()?;
        if let Ok(RolloutMatch::Tracked(meant)) = self.find(&agent.node, || Ok(Vec::new())) {
            let id = meant.rollout;
            daemon.add_votes(&mut agent.node, |rollout| rollout.rollout == id);
        }
        Ok(agent)
    }

    pub fn named(id: &str) -> Self {
        Self { id: Some(id.to_owned()) }
    }

    /// Fails if it is a version that several components have had, tracked or not.
    pub(crate) fn check_unique(&self, records: &[RolloutRecord]) -> Result<(), Problem> {
        let id = self.id.as_deref().unwrap_or_default().trim();
        let same: Vec<&RolloutRecord> = records.iter().filter(|record| record.version == id).collect();
        if same.iter().all(|record| record.component == same[0].component) {
            return Ok(());
        }
        let found: Vec<_> = same.into_iter().map(RolloutMatch::past).collect();
        Err(ambiguous(&format!("{id:?} matches several rollouts"), &found))
    }

    /// Finds a rollout to show. It also searches `history`, which must return the newest record first.
    pub fn find<'a>(
        &self,
        status: &'a Status,
        history: impl FnOnce() -> Result<Vec<RolloutRecord>, Problem>,
    ) -> Result<RolloutMatch<'a>, Problem> {
        match &self.id {
            None => newest(&status.rollouts, &history()?),
            Some(id) => find_by_name(&status.rollouts, id.trim(), history),
        }
    }

    /// Finds the target of a command. If several components have rollouts one must be named, since a guess could abort
    /// the wrong one.
    pub(super) fn find_for_command<'a>(
        &self,
        status: &'a Status,
        history: impl FnOnce() -> Result<Vec<RolloutRecord>, Problem>,
    ) -> Result<&'a RolloutStatus, Problem> {
        let Some(id) = self.id.as_deref().map(str::trim) else { return only_component(&status.rollouts) };
        let of_component = rollouts_of(&status.rollouts, id);
        if !of_component.is_empty() {
            return only_audience(&of_component);
        }

        // Commands change only live rollouts, so an ended one of the same version is not ambiguous.
        let live = status.rollouts.iter().filter(|rollout| rollout.ending.is_none());
        let of_version: Vec<_> = live.filter(|rollout| rollout.version == id).collect();
        if let [only] = of_version[..] {
            return Ok(only);
        }

        match find_by_name(&status.rollouts, id, history)? {
            RolloutMatch::Tracked(rollout) => Ok(rollout),
            RolloutMatch::Past(record) => Err(ended_error(&record.component, &record.version)),
        }
    }
}

fn no_rollouts_error() -> Problem {
    Problem::not_found(
        "cannot show a rollout",
        "this agent knows of none",
        "publish a release first, or wait until it has arrived here",
    )
}

/// Returns the live rollouts, or all if none is live.
fn live_or_all(tracked: &[RolloutStatus]) -> Vec<&RolloutStatus> {
    let live: Vec<&RolloutStatus> = tracked.iter().filter(|rollout| rollout.ending.is_none()).collect();
    if live.is_empty() { tracked.iter().collect() } else { live }
}

fn newest<'a>(tracked: &'a [RolloutStatus], records: &[RolloutRecord]) -> Result<RolloutMatch<'a>, Problem> {
    let newness = |rollout: &&RolloutStatus| {
        let record = records.iter().find(|record| record.rollout == rollout.rollout);
        let began = record.and_then(|record| record.began_unix_ms);
        recency_key(began, rollout.ending.is_none(), rollout.order.sequence)
    };
    match live_or_all(tracked).into_iter().max_by_key(newness) {
        Some(rollout) => Ok(RolloutMatch::Tracked(rollout)),
        None => records.first().map(RolloutMatch::past).ok_or_else(no_rollouts_error),
    }
}

/// Tries `id` as a component, as a version and as an id's prefix. An exact name wins over a prefix, and a tracked
/// rollout over a history record.
fn find_by_name<'a>(
    tracked: &'a [RolloutStatus],
    id: &str,
    history: impl FnOnce() -> Result<Vec<RolloutRecord>, Problem>,
) -> Result<RolloutMatch<'a>, Problem> {
    let of_component = rollouts_of(tracked, id);
    if !of_component.is_empty() {
        return Ok(RolloutMatch::Tracked(highest(&meant_by_component(&of_component))));
    }
    let of_version = tracked.iter().filter(|rollout| rollout.version == id);
    if let Some(found) = at_most_one(id, of_version.map(RolloutMatch::Tracked))? {
        return Ok(found);
    }

    let mut records = history()?;
    records.retain(|record| tracked.iter().all(|rollout| rollout.rollout != record.rollout));
    if let Some(newest) = records.iter().find(|record| record.component.as_str() == id) {
        return Ok(RolloutMatch::past(newest));
    }
    let of_version = records.iter().filter(|record| record.version == id);
    if let Some(found) = at_most_one(id, of_version.map(RolloutMatch::past))? {
        return Ok(found);
    }

    let tracked_ids = tracked.iter().filter(|rollout| has_prefix(rollout.rollout, id));
    let past_ids = records.iter().filter(|record| has_prefix(record.rollout, id));
    let by_prefix = tracked_ids.map(RolloutMatch::Tracked).chain(past_ids.map(RolloutMatch::past));
    at_most_one(id, by_prefix)?.ok_or_else(|| not_found(id, tracked))
}

/// Returns the match if there is one, and fails if there are several.
fn at_most_one<'a>(
    id: &str,
    matches: impl Iterator<Item = RolloutMatch<'a>>,
) -> Result<Option<RolloutMatch<'a>>, Problem> {
    let mut matches: Vec<_> = matches.collect();
    if matches.len() > 1 {
        return Err(ambiguous(&format!("{id:?} matches several rollouts"), &matches));
    }
    Ok(matches.pop())
}

fn rollouts_of<'a>(tracked: &'a [RolloutStatus], component: &str) -> Vec<&'a RolloutStatus> {
    tracked.iter().filter(|rollout| rollout.component.as_str() == component).collect()
}

fn has_prefix(id: RolloutId, prefix: &str) -> bool {
    !prefix.is_empty() && id.to_string().starts_with(&prefix.to_ascii_lowercase())
}

fn highest<'a>(rollouts: &[&'a RolloutStatus]) -> &'a RolloutStatus {
    rollouts.iter().max_by_key(|rollout| rollout.order).expect("BUG: there is at least one")
}

/// Returns the rollout that a command without an `ID` means, provided that all candidates are of one component.
fn only_component(tracked: &[RolloutStatus]) -> Result<&RolloutStatus, Problem> {
    let candidates = live_or_all(tracked);
    let first = candidates.first().ok_or_else(no_rollouts_error)?;
    if candidates.iter().all(|rollout| rollout.component == first.component) {
        return only_audience(&candidates);
    }
    let choices: Vec<_> = candidates.into_iter().map(RolloutMatch::Tracked).collect();
    Err(ambiguous("several components have rollouts", &choices))
}

/// Returns the rollout that the component's name stands for. A guess among audiences could abort the wrong one.
fn only_audience<'a>(of_component: &[&'a RolloutStatus]) -> Result<&'a RolloutStatus, Problem> {
    let candidates = meant_by_component(of_component);
    if let [only] = candidates[..] {
        return Ok(only);
    }
    let choices: Vec<_> = candidates.iter().copied().map(RolloutMatch::Tracked).collect();
    let why = format!("{} has rollouts for different targets: {}", candidates[0].component, list(&choices));
    let todo = "name one by its id, or by its version";
    Err(Problem::usage("cannot tell which rollout is meant", why, todo))
}

fn not_found(id: &str, tracked: &[RolloutStatus]) -> Problem {
    let choices: Vec<_> = tracked.iter().map(RolloutMatch::Tracked).collect();
    let known = if choices.is_empty() { "none".to_owned() } else { list(&choices) };
    Problem::not_found(
        format!("cannot find the rollout {id:?}"),
        format!("no component, version or rollout here has that name; there are {known}"),
        "see them all with `swell rollout list --all`",
    )
}

fn ambiguous(why: &str, candidates: &[RolloutMatch<'_>]) -> Problem {
    Problem::usage(
        "cannot tell which rollout is meant",
        format!("{why}: {}", list(candidates)),
        "name one by its id",
    )
}

fn list(rollouts: &[RolloutMatch<'_>]) -> String {
    let labels: Vec<String> = rollouts.iter().map(RolloutMatch::label).collect();
    truncated_list(&labels, CANDIDATES_SHOWN)
}

#[cfg(test)]
mod tests {
    use groundswell_release::problem::ProblemKind;

    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::sample::{rollout, status};

    use super::*;

    fn which(id: Option<&str>) -> RolloutSelector {
        RolloutSelector { id: id.map(ToOwned::to_owned) }
    }

    fn find<'a>(id: Option<&str>, status: &'a Status) -> Result<&'a RolloutStatus, Problem> {
        which(id).find(status, || Ok(Vec::new())).map(|found| match found {
            RolloutMatch::Tracked(rollout) => rollout,
            RolloutMatch::Past(record) => panic!("nothing was recorded, and {record:?} was found"),
        })
    }

    #[test]
    fn a_rollout_is_found_by_component_by_id_and_by_default() {
        let mut first = rollout("web", 1);
        first.ending = Some(Ending::Done);
        let second = rollout("web", 2);
        let status = status(vec![first.clone(), second.clone()]);
        assert_eq!(find(None, &status), Ok(&second));
        assert_eq!(find(Some("web"), &status), Ok(&second));
        let id = first.rollout.to_string();
        assert_eq!(find(Some(&id[..6]), &status), Ok(&first));
        assert_eq!(find(Some(&id[..6].to_uppercase()), &status), Ok(&first));
        assert_eq!(find(Some("1.2.0"), &status), Ok(&second));
        assert_eq!(find(Some("zz"), &status).expect_err("unknown").kind, ProblemKind::NotFound);
    }

    #[test]
    fn version_wins_over_an_id_prefix() {
        let mut web = rollout("web", 1);
        let mut files = rollout("files", 2);
        web.rollout = RolloutId(Digest([0x23; 32]));
        files.rollout = RolloutId(Digest([0x45; 32]));
        files.version = "2".to_owned();
        let both = status(vec![web.clone(), files.clone()]);
        assert_eq!(find(Some("2"), &both), Ok(&files));
        assert_eq!(find(Some("23"), &both), Ok(&web));
        // Even if that version is only in the history, a command for it must not hit the other rollout.
        let status = status(vec![web]);
        let history = || Ok(vec![RolloutRecord::of(&files)]);
        let past = RolloutMatch::Past(Box::new(RolloutRecord::of(&files)));
        assert_eq!(which(Some("2")).find(&status, history), Ok(past));
        let refused = which(Some("2")).find_for_command(&status, history).expect_err("it has ended");
        assert_eq!(refused.kind, ProblemKind::Refused);
    }

    #[test]
    fn retired_rollout_is_found_in_the_history() {
        let status = status(vec![rollout("web", 3)]);
        let past = RolloutRecord::of(&rollout("web", 1));
        let find = |id: &str| which(Some(id)).find(&status, || Ok(vec![past.clone()]));
        assert_eq!(find("web"), Ok(RolloutMatch::Tracked(&status.rollouts[0])));
        let found = Ok(RolloutMatch::Past(Box::new(past.clone())));
        assert_eq!((find("1.1.0"), find(&past.rollout.to_string()[..8])), (found.clone(), found));
        assert_eq!(find("zz").expect_err("unknown").kind, ProblemKind::NotFound);
    }

    #[test]
    fn without_an_id_the_newest_is_shown_but_commands_are_rejected() {
        let status = status(vec![rollout("web", 1), rollout("database", 1)]);
        let began = |index: usize, began| RolloutRecord {
            began_unix_ms: Some(began),
            ..RolloutRecord::of(&status.rollouts[index])
        };
        let history = || Ok(vec![began(0, 2_000), began(1, 1_000)]);
        assert_eq!(which(None).find(&status, history), Ok(RolloutMatch::Tracked(&status.rollouts[0])));
        let failure = which(None).find_for_command(&status, history).expect_err("two components");
        assert_eq!(failure.kind, ProblemKind::Usage);
        assert!(failure.why.contains("web") && failure.why.contains("database"), "{failure}");
    }

    #[test]
    fn ambiguous_id_lists_the_candidates() {
        let status = status(vec![rollout("web", 1), rollout("database", 1)]);
        let failure = find(Some("1.1.0"), &status).expect_err("two of that version");
        assert_eq!(failure.kind, ProblemKind::Usage);
        assert!(failure.why.contains("web") && failure.why.contains("database"), "{failure}");
        assert!(find(Some(""), &status).is_err());
    }

    #[test]
    fn a_command_means_the_one_of_a_version_that_is_under_way() {
        let done = RolloutStatus { ending: Some(Ending::Done), ..rollout("site", 1) };
        let status = status(vec![done, rollout("web", 1)]);
        assert_eq!(
            which(Some("1.1.0")).find_for_command(&status, || Ok(Vec::new())),
            Ok(&status.rollouts[1])
        );
    }

    #[test]
    fn agent_without_rollouts_gives_not_found() {
        assert_eq!(find(None, &status(Vec::new())).expect_err("none").kind, ProblemKind::NotFound);
        assert_eq!(find(Some("web"), &status(Vec::new())).expect_err("none").kind, ProblemKind::NotFound);
    }
}
