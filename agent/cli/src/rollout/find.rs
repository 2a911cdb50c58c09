//! Resolves the `ID` argument (component, version or id prefix) to a rollout.

use clap::Args;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{describe, meant_by_component};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::formatting::truncated_list;

/// Candidates named in an error.
const CANDIDATES_SHOWN: usize = 6;

/// Selects a rollout.
#[derive(Args, Debug)]
pub(crate) struct RolloutSelector {
    /// A component (its newest rollout), a version, or a prefix of a rollout id [default: the newest, preferring those
    /// in progress; commands that sign never guess among components or audiences]
    #[arg(value_name = "ID")]
    id: Option<String>,
}

/// A rollout that the node still tracks, or its record in the agent's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RolloutMatch<'a> {
    Tracked(&'a RolloutStatus),
    Past(Box<RolloutRecord>),
}

/// Sort key across components, newest last. A live rollout without a start time counts as newest.
pub(super) fn recency_key(began_unix_ms: Option<u64>, is_live: bool, sequence: u64) -> (u64, u64) {
    (began_unix_ms.unwrap_or(if is_live { u64::MAX } else { 0 }), sequence)
}

impl RolloutSelector {
    pub(crate) fn named(id: &str) -> Self {
        Self { id: Some(id.to_owned()) }
    }

    /// Fails if it is a version that several components have had, tracked or not.
    pub(crate) fn check_unique(&self, records: &[RolloutRecord]) -> Result<(), CliError> {
        let id = self.id.as_deref().unwrap_or_default().trim();
        let same: Vec<&RolloutRecord> = records.iter().filter(|record| record.version == id).collect();
        if same.iter().all(|record| record.component == same[0].component) {
            return Ok(());
        }
        let found: Vec<_> =
            same.into_iter().map(|record| RolloutMatch::Past(Box::new(record.clone()))).collect();
        Err(ambiguous(&format!("{id:?} matches several rollouts"), &found))
    }

    /// Also searches `history`, which must return the newest record first.
    pub(crate) fn find<'a>(
        &self,
        status: &'a Status,
        history: impl FnOnce() -> Result<Vec<RolloutRecord>, CliError>,
    ) -> Result<RolloutMatch<'a>, CliError> {
        match &self.id {
            None => newest(&status.rollouts, history()?),
            Some(id) => find_by_name(&status.rollouts, id.trim(), history),
        }
    }

    /// Finds the target of a command. If several components have rollouts one must be named, since a guess could abort
    /// the wrong one.
    pub(super) fn find_for_command<'a>(
        &self,
        status: &'a Status,
        history: impl FnOnce() -> Result<Vec<RolloutRecord>, CliError>,
    ) -> Result<&'a RolloutStatus, CliError> {
        let Some(id) = &self.id else {
            let candidates = live_or_all(&status.rollouts);
            let first = candidates.first().ok_or_else(no_rollouts_error)?;
            if candidates.iter().all(|rollout| rollout.component == first.component) {
                return only_audience(&candidates);
            }
            let choices: Vec<RolloutMatch<'_>> = candidates.into_iter().map(RolloutMatch::Tracked).collect();
            return Err(ambiguous("several components have rollouts", &choices));
        };
        let of_component: Vec<_> =
            status.rollouts.iter().filter(|one| one.component.as_str() == id.trim()).collect();
        if !of_component.is_empty() {
            return only_audience(&of_component);
        }
        // Commands change only live rollouts, so an ended one of the same version is not ambiguous.
        let mut live = status.rollouts.iter().filter(|one| one.version == id.trim() && one.ending.is_none());
        if let (Some(only), None) = (live.next(), live.next()) {
            return Ok(only);
        }
        match find_by_name(&status.rollouts, id.trim(), history)? {
            RolloutMatch::Tracked(rollout) => Ok(rollout),
            RolloutMatch::Past(record) => Err(ended_error(&record.component, &record.version)),
        }
    }
}

pub(super) fn ended_error(component: &ComponentName, version: &str) -> CliError {
    CliError::new(
        Code::Refused,
        format!("cannot change {component} {version}"),
        "the rollout has ended",
        "see how with `swell rollout explain`; further changes need a new release",
    )
}

fn no_rollouts_error() -> CliError {
    CliError::new(
        Code::NotFound,
        "cannot show a rollout",
        "this agent knows of none",
        "publish a release first, or wait until it has arrived here",
    )
}

fn live_or_all(all: &[RolloutStatus]) -> Vec<&RolloutStatus> {
    let live: Vec<&RolloutStatus> = all.iter().filter(|rollout| rollout.ending.is_none()).collect();
    if live.is_empty() { all.iter().collect() } else { live }
}

fn newest(all: &[RolloutStatus], records: Vec<RolloutRecord>) -> Result<RolloutMatch<'_>, CliError> {
    let newness = |rollout: &&RolloutStatus| {
        let record = records.iter().find(|record| record.rollout == rollout.rollout);
        let began = record.and_then(|record| record.began_unix_ms);
        recency_key(began, rollout.ending.is_none(), rollout.order.sequence)
    };
    match live_or_all(all).into_iter().max_by_key(newness) {
        Some(rollout) => Ok(RolloutMatch::Tracked(rollout)),
        None => records
            .into_iter()
            .next()
            .map(|record| RolloutMatch::Past(Box::new(record)))
            .ok_or_else(no_rollouts_error),
    }
}

/// An exact name wins over an id prefix, and a tracked rollout over a history record.
fn find_by_name<'a>(
    all: &'a [RolloutStatus],
    id: &str,
    history: impl FnOnce() -> Result<Vec<RolloutRecord>, CliError>,
) -> Result<RolloutMatch<'a>, CliError> {
    let matching = |is_meant: &dyn Fn(&RolloutStatus) -> bool| -> Vec<&'a RolloutStatus> {
        all.iter().filter(|rollout| is_meant(rollout)).collect()
    };
    let of_component = matching(&|rollout| rollout.component.as_str() == id);
    if !of_component.is_empty() {
        return Ok(RolloutMatch::Tracked(highest(&meant_by_component(&of_component))));
    }
    let mut found: Vec<RolloutMatch<'_>> =
        matching(&|rollout| rollout.version == id).into_iter().map(RolloutMatch::Tracked).collect();
    if found.is_empty() {
        let mut records = history()?;
        records.retain(|record| all.iter().all(|kept| kept.rollout != record.rollout));
        let past = |record: &RolloutRecord| RolloutMatch::Past(Box::new(record.clone()));
        if let Some(newest) = records.iter().find(|record| record.component.as_str() == id) {
            return Ok(past(newest));
        }
        found.extend(records.iter().filter(|record| record.version == id).map(past));
        if found.is_empty() {
            found.extend(
                matching(&|rollout| has_prefix(rollout.rollout, id)).into_iter().map(RolloutMatch::Tracked),
            );
            found.extend(records.iter().filter(|record| has_prefix(record.rollout, id)).map(past));
        }
    }
    match found.len() {
        0 => {
            let all: Vec<RolloutMatch<'_>> = all.iter().map(RolloutMatch::Tracked).collect();
            let there = if all.is_empty() { "none".to_owned() } else { list(&all) };
            Err(CliError::new(
                Code::NotFound,
                format!("cannot find the rollout {id:?}"),
                format!("no component, version or rollout here has that name; there are {there}"),
                "see them all with `swell rollout list --all`",
            ))
        }
        1 => Ok(found.remove(0)),
        _ => Err(ambiguous(&format!("{id:?} matches several rollouts"), &found)),
    }
}

fn has_prefix(id: RolloutId, prefix: &str) -> bool {
    !prefix.is_empty() && id.to_string().starts_with(&prefix.to_ascii_lowercase())
}

fn highest<'a>(rollouts: &[&'a RolloutStatus]) -> &'a RolloutStatus {
    rollouts.iter().max_by_key(|rollout| rollout.order).expect("BUG: there is at least one")
}

/// The one that the component's name stands for. A guess among audiences could abort the wrong one.
fn only_audience<'a>(of_component: &[&'a RolloutStatus]) -> Result<&'a RolloutStatus, CliError> {
    match meant_by_component(of_component)[..] {
        [only] => Ok(only),
        ref all => Err(CliError::new(
            Code::Usage,
            "cannot tell which rollout is meant",
            format!(
                "{} has rollouts for several audiences: {}",
                all[0].component,
                list(&all.iter().copied().map(RolloutMatch::Tracked).collect::<Vec<_>>())
            ),
            "name one by its id, or by its version",
        )),
    }
}

fn ambiguous(why: &str, candidates: &[RolloutMatch<'_>]) -> CliError {
    CliError::new(
        Code::Usage,
        "cannot tell which rollout is meant",
        format!("{why}: {}", list(candidates)),
        "name one by its id",
    )
}

fn list(rollouts: &[RolloutMatch<'_>]) -> String {
    let name = |rollout: &RolloutMatch<'_>| {
        let (id, component, version) = match rollout {
            RolloutMatch::Tracked(kept) => (kept.rollout, &kept.component, &kept.version),
            RolloutMatch::Past(record) => (record.rollout, &record.component, &record.version),
        };
        match rollout {
            RolloutMatch::Tracked(kept) if !kept.select.is_everybody() => {
                format!("{} ({component} {version}, for {})", id.0.short(), describe(&kept.select))
            }
            _ => format!("{} ({component} {version})", id.0.short()),
        }
    };
    truncated_list(&rollouts.iter().map(name).collect::<Vec<_>>(), CANDIDATES_SHOWN)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::sample::{rollout, status};

    use super::*;

    fn which(id: Option<&str>) -> RolloutSelector {
        RolloutSelector { id: id.map(ToOwned::to_owned) }
    }

    fn find<'a>(id: Option<&str>, status: &'a Status) -> Result<&'a RolloutStatus, CliError> {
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
        assert_eq!(find(Some("zz"), &status).expect_err("unknown").code, Code::NotFound);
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
        assert_eq!(refused.code, Code::Refused);
    }

    #[test]
    fn retired_rollout_is_found_in_the_history() {
        let status = status(vec![rollout("web", 3)]);
        let past = RolloutRecord::of(&rollout("web", 1));
        let find = |id: &str| which(Some(id)).find(&status, || Ok(vec![past.clone()]));
        assert_eq!(find("web"), Ok(RolloutMatch::Tracked(&status.rollouts[0])));
        let found = Ok(RolloutMatch::Past(Box::new(past.clone())));
        assert_eq!((find("1.1.0"), find(&past.rollout.to_string()[..8])), (found.clone(), found));
        assert_eq!(find("zz").expect_err("unknown").code, Code::NotFound);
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
        assert_eq!(failure.code, Code::Usage);
        assert!(failure.why.contains("web") && failure.why.contains("database"), "{failure}");
    }

    #[test]
    fn ambiguous_id_lists_the_candidates() {
        let status = status(vec![rollout("web", 1), rollout("database", 1)]);
        let failure = find(Some("1.1.0"), &status).expect_err("two of that version");
        assert_eq!(failure.code, Code::Usage);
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
        assert_eq!(find(None, &status(Vec::new())).expect_err("none").code, Code::NotFound);
        assert_eq!(find(Some("web"), &status(Vec::new())).expect_err("none").code, Code::NotFound);
    }
}
