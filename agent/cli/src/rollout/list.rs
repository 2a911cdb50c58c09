//! `swell rollout list`: lists live and past rollouts, newest first.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use clap::Args;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::gates::pins_of;
use groundswell_explain::describe::{
    describe_ending, describe_rollout_state, describe_waiting_reason, needs_operator,
};
use groundswell_explain::devices::machines_reached;
use groundswell_explain::model::releases::{Accessories, routine_rollouts};
use groundswell_explain::{Wording, stops, watch};
use groundswell_operations::context::Context;
use groundswell_operations::rollout::find::{recency_key, records};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{EndedStatus, RolloutStatus, Status};
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, truncated_list, when};
use serde::Serialize;

use crate::status::rollouts::{by_hold, marks_suffix, outlook, ring_suffix};

/// How many rows are shown without `--all`. Live rollouts are always shown.
const SHOWN: usize = 20;
/// The newest rows are shown whatever they are, since the operator may be looking for the change just made.
const NEWEST_KEPT: usize = 3;

/// Lists rollouts, the newest first
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell rollout list
  swell rollout list --all                         # a few hundred
  swell rollout list --json")]
pub struct ListArgs {
    /// Show the agent's full history (a few hundred rollouts)
    #[arg(long)]
    all: bool,
}

#[derive(Serialize)]
struct ListReport<'a> {
    /// Rollouts that the node still tracks.
    rollouts: &'a [RolloutStatus],
    /// Endings of retired rollouts.
    ended: &'a [EndedStatus],
    /// The agent's records, newest first.
    history: &'a [RolloutRecord],
}

struct RolloutRow {
    rollout: RolloutId,
    release: String,
    state: &'static str,
    open: String,
    why: String,
    /// Unix time in milliseconds.
    began: Option<u64>,
    sequence: u64,
    is_live: bool,
}

pub(super) fn run(args: &ListArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let status = context.daemon()?.status_with_votes(|_| true)?.node;
    let history = records(context)?;
    let mut rows = rows(&status, &history);
    let hidden = if args.all { 0 } else { remove_routine(&mut rows, &status, &history) };
    let most = if args.all { usize::MAX } else { SHOWN };
    let mut text = render(&rows, most, screen, unix_seconds());
    if hidden > 0 {
        let hint = format!("and {hidden} of variables and certificates: --all shows them");
        let _ = writeln!(text, "{}", screen.faint(&hint));
    }
    text += &summary(&status);
    let history = &history[..history.len().min(most)];
    Ok(CommandOutput::new(text, &ListReport { rollouts: &status.rollouts, ended: &status.ended, history }))
}

/// Removes the finished changes of variables and certificates but for the newest few, and returns how many that were.
fn remove_routine(rows: &mut Vec<RolloutRow>, status: &Status, history: &[RolloutRecord]) -> usize {
    let accessories = Accessories::of(status);
    let mut routine = routine_rollouts(status);
    let recorded = history.iter().filter(|record| accessories.is_routine(&record.component, record.ending));
    routine.extend(recorded.map(|record| record.rollout));
    let ended =
        status.ended.iter().filter(|ended| accessories.is_routine(&ended.component, Some(ended.ending)));
    routine.extend(ended.map(|ended| ended.rollout));

    let newest = rows.len().min(NEWEST_KEPT);
    let is_quiet = |row: &RolloutRow| row.why.is_empty() || row.why == watch::UNDER_WATCH;
    rows.extract_if(newest.., |row| routine.contains(&row.rollout) && is_quiet(row)).count()
}

/// Merges tracked rollouts, history records and bare endings, in that order of preference.
fn rows(status: &Status, history: &[RolloutRecord]) -> Vec<RolloutRow> {
    let records: BTreeMap<RolloutId, &RolloutRecord> =
        history.iter().map(|record| (record.rollout, record)).collect();
    let tracked: BTreeSet<RolloutId> = status.rollouts.iter().map(|rollout| rollout.rollout).collect();
    let wording = Wording::of(status);

    let mut rows = Vec::new();
    for rollout in &status.rollouts {
        let began = records.get(&rollout.rollout).and_then(|record| record.began_unix_ms);
        rows.push(tracked_row(rollout, began, status, &wording));
    }
    for record in history {
        if !tracked.contains(&record.rollout) {
            rows.push(record_row(record));
        }
    }
    for ended in &status.ended {
        if !tracked.contains(&ended.rollout) && !records.contains_key(&ended.rollout) {
            rows.push(ending_row(ended));
        }
    }
    rows.sort_by_key(|row| std::cmp::Reverse(recency_key(row.began, row.is_live, row.sequence)));
    rows
}

fn tracked_row(
    rollout: &RolloutStatus,
    began: Option<u64>,
    status: &Status,
    wording: &Wording,
) -> RolloutRow {
    RolloutRow {
        rollout: rollout.rollout,
        release: format!("{} {}{}", rollout.component, rollout.version, marks_suffix(rollout)),
        state: describe_rollout_state(rollout),
        open: format!("{}/{}", machines_reached(rollout), rollout.members) + &ring_suffix(rollout),
        why: why(status, rollout, wording),
        began,
        sequence: rollout.order.sequence,
        is_live: rollout.ending.is_none(),
    }
}

fn record_row(record: &RolloutRecord) -> RolloutRow {
    RolloutRow {
        rollout: record.rollout,
        release: format!("{} {}{}", record.component, record.version, audiences::suffix(&record.select)),
        state: record.ending.map_or("not known", describe_ending),
        open: format!("{}/{}", record.open, record.members),
        why: stops::recorded_reason(record).unwrap_or_default().to_owned(),
        began: record.began_unix_ms,
        sequence: record.order.sequence,
        is_live: false,
    }
}

fn ending_row(ended: &EndedStatus) -> RolloutRow {
    RolloutRow {
        rollout: ended.rollout,
        release: format!("{} sequence {}", ended.component, ended.order.sequence),
        state: describe_ending(ended.ending),
        open: String::new(),
        why: String::new(),
        began: None,
        sequence: ended.order.sequence,
        is_live: false,
    }
}

/// Returns the column WHY: what the rollout waits for, how its watch stands or why it stopped, and how many pins block it.
fn why(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> String {
    let why = match rollout.ending {
        None => describe_waiting_reason(rollout).to_owned() + &outlook(status, rollout, wording),
        Some(_) if needs_operator(rollout) => "no more devices begin".to_owned(),
        Some(Ending::Done) => watch::summary(rollout, &wording.names).unwrap_or_default(),
        Some(_) if rollout.is_recalled => stops::describe(rollout),
        Some(_) => stops::reason(rollout).unwrap_or_default().to_owned(),
    };
    let number = pins_of(status, rollout).len() as u64;
    if number == 0 || rollout.hold == Hold::Pinned {
        return why;
    }
    let pins = count(number, "pin");
    if why.is_empty() || why == watch::UNDER_WATCH {
        format!("kept from machines by {pins}")
    } else {
        format!("{why}; {pins}")
    }
}

/// Returns last lines that say which rollouts matter, if more are live than fit a screen.
fn summary(status: &Status) -> String {
    let live = || status.rollouts.iter().filter(|rollout| rollout.ending.is_none());
    if live().count() <= SHOWN {
        return String::new();
    }
    let mut text = format!("{} under way: {}\n", live().count(), by_hold(live()));
    let names: Vec<String> = live()
        .filter(|rollout| needs_operator(rollout))
        .map(|rollout| rollout.component.to_string())
        .collect();
    if !names.is_empty() {
        let _ = writeln!(text, "for an operator: {}", truncated_list(&names, SHOWN));
    }
    text
}

/// Returns all rows that have not ended, since they may need an operator, and the newest others up to `most` rows.
fn shown(rows: &[RolloutRow], most: usize) -> Vec<&RolloutRow> {
    let live = rows.iter().filter(|row| row.is_live).count();
    let mut spare_rows = most.saturating_sub(live);
    let mut shown = Vec::new();
    for row in rows {
        if row.is_live {
            shown.push(row);
        } else if spare_rows > 0 {
            spare_rows -= 1;
            shown.push(row);
        }
    }
    shown
}

fn render(rows: &[RolloutRow], most: usize, screen: Screen, now: u64) -> String {
    if rows.is_empty() {
        return "no rollouts yet\n".to_owned();
    }
    let shown = shown(rows, most);
    let cells = shown.iter().map(|row| {
        let began = row.began.map_or_else(|| "-".to_owned(), |ms| when(ms / 1000, now));
        let RolloutRow { release, state, open, why, .. } = row;
        [row.rollout.0.short(), release.clone(), (*state).to_owned(), open.clone(), began, why.clone()]
    });
    let cells: Vec<[String; 6]> = cells.collect();
    let mut text = table(screen, ["ROLLOUT", "RELEASE", "STATE", "OPEN", "BEGAN", "WHY"], &cells);
    let more = rows.len() - shown.len();
    if more > 0 {
        let _ = writeln!(text, "{}", screen.faint(&format!("and {more} earlier: --all shows them")));
    }
    text
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::{rollout, status};

    use super::*;

    #[test]
    fn the_newest_rollout_comes_first_whatever_its_component_is_called() {
        let mut web = rollout("web", 1);
        web.ending = Some(Ending::Done);
        let mut stopped = rollout("api", 7);
        stopped.ending = Some(Ending::Stopped);
        stopped.stopped_why = Some("enough nodes failed".to_owned());
        let old = rollout("web", 0);
        let record = |of: &RolloutStatus, began| RolloutRecord {
            began_unix_ms: Some(began),
            ending: Some(Ending::Done),
            ..RolloutRecord::of(of)
        };
        let history = [record(&stopped, 30_000), record(&web, 90_000), record(&old, 10_000)];
        let mut status = status(vec![stopped, web, rollout("zoo", 1)]);
        status.ended = vec![EndedStatus {
            rollout: rollout("web", 99).rollout,
            component: old.component,
            order: old.order,
            ending: Ending::Superseded,
        }];
        let rows = rows(&status, &history);
        let text = render(&rows, 4, Screen { json: false, colour: false }, 100);
        let lines: Vec<&str> = text.lines().map(|line| line.split_at(10).1).collect();
        assert_eq!(
            lines,
            [
                "RELEASE    STATE     OPEN  BEGAN     WHY",
                "zoo 1.1.0  going on  0/12  -         nothing holds it",
                "web 1.1.0  done      0/12  10 s ago",
                "api 1.7.0  stopped   0/12  70 s ago  enough nodes failed",
                "web 1.0.0  done      0/12  90 s ago",
                "ier: --all shows them",
            ]
        );
    }

    #[test]
    fn only_rollouts_that_ended_are_hidden() {
        let mut rows = rows(&status((1..=5).map(|sequence| rollout("web", sequence)).collect()), &[]);
        rows[..3].iter_mut().for_each(|row| row.is_live = false);
        let sequences = |most| shown(&rows, most).iter().map(|row| row.sequence).collect::<Vec<_>>();
        assert_eq!(sequences(3), [5, 2, 1]);
        assert_eq!(sequences(1), [2, 1]);
        assert!(render(&rows, 1, Screen::new(true), 0).contains("and 3 earlier"));
    }
}
