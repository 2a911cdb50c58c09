//! `swell snapshot restore --at`: puts the state of some time in place, from wherever that is kept.

use std::collections::BTreeSet;

use groundswell_api::calls::request;
use groundswell_api::calls::tar::Scope;
use groundswell_api::causes::Obstacle;
use groundswell_api::reports::Trouble;
use groundswell_application::{Release, environment};
use groundswell_explain::health::member;
use groundswell_explain::outline::Outline;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_state::restore_points::{At, LogSource, Point};

use super::choice::{Moment, Past};
use super::points::Points;
use crate::backups::timestamp;
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::courier::{Authority, Courier};
use crate::daemon::Daemon;
use crate::datasets::machines_using;
use crate::members::Machine;
use crate::operation::{Operation, Plan};
use crate::orders::call_error_with_name;
use crate::risks::Risk;
use crate::transit::{self, Data, Executor, Record, Step};

pub struct Restore(pub Moment);

pub struct Facts {
    pub past: Past,
    /// Whether the component has a `replay` hook in the machine's environment.
    pub(super) can_replay: Result<bool, Problem>,
    /// A machine that has the current data. It is looked for only if the present is asked for.
    pub(super) in_use_on: Result<Option<NodeId>, Problem>,
    pub(super) keys: Result<Vec<AnySigner>, Problem>,
}

pub struct RestorePlan {
    pub point: Point,
    /// The time to which the point is brought forward.
    pub replay_to_unix_ms: Option<u64>,
    pub(super) steps: Vec<Step>,
}

impl Plan for RestorePlan {
    fn outline(&self) -> Outline {
        let mut outline = transit::outline(&self.steps);
        if self.point.is_incomplete {
            outline.risks.push("the restore point is incomplete".to_owned());
        }
        outline
    }
}

impl Operation for Restore {
    type Facts = Facts;
    type Plan = RestorePlan;
    type Outcome = Record;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let facts = self.ask(context)?;
        facts.past.note_warnings(context);
        Ok(facts)
    }

    fn refresh(&self, facts: &mut Facts, context: &Context) -> Result<(), Problem> {
        *facts = self.ask(context)?;
        Ok(())
    }

    fn plan(&self, facts: &Facts) -> Result<RestorePlan, Problem> {
        let Facts { past, can_replay, keys, .. } = facts;
        let at = self.0.at;
        let point = past.choose(at)?;
        let plan = match at {
            At::UnixMs(unix_ms) if unix_ms > point.made.unix_ms && can_replay.clone()? => {
                plan_replay(past, point, unix_ms)?
            }
            _ => {
                refuse_to_undo_current_data(facts, point, at)?;
                let steps = Step::restore(past.site.clone(), Data::Point(past.places_of(point)));
                RestorePlan { point: point.clone(), replay_to_unix_ms: None, steps: steps.into() }
            }
        };
        let keys = keys.as_ref().map_err(Problem::clone)?;
        choose_signers(past.bundle.newest_policy(), RoleName::Enrol, keys, &past.what())?;
        Ok(plan)
    }

    fn apply(&self, plan: &RestorePlan, facts: &mut Facts, context: &Context) -> Result<Record, Problem> {
        let Facts { past, keys, .. } = &*facts;
        let daemon = &context.daemon()?;
        let authority = Authority::Enrol(past.bundle.newest_policy(), keys.as_ref().map_err(Problem::clone)?);
        let what = &past.what();
        let mut executor = Executor::new(Courier { context, daemon, authority, what });
        executor.recovery = Some(&self.0.recovery);
        executor.backup = past.backup.as_ref();
        executor.run(&plan.steps)
    }
}

impl Restore {
    fn ask(&self, context: &Context) -> Result<Facts, Problem> {
        let Self(moment) = self;
        if moment.subject.scope != Scope::Whole {
            let todo = "write that part out with --to, and put it in place with `swell snapshot import`";
            return Err(Problem::usage(
                "nothing was restored",
                "in place, all of the state is restored",
                todo,
            ));
        }
        let daemon = context.daemon()?;
        let past = moment.gather(&daemon, context)?;
        let releases = present_releases(&past, &daemon);

        let mut in_use_on = Ok(None);
        if moment.at.includes(past.points.status.now_unix_ms)
            && !past.accepts_loss
            && let Ok(point) = past.choose(moment.at)
        {
            in_use_on =
                releases.clone().and_then(|releases| find_current_data(&past, point, &releases, &daemon));
        }
        let has_hook = |release: &Release| release.definition.replayed_log().is_some();
        let can_replay = releases.map(|releases| releases.iter().any(has_hook));
        Ok(Facts { past, can_replay, in_use_on, keys: context.keys(RoleName::Enrol) })
    }
}

/// Returns the component's releases in the machine's environment.
fn present_releases(past: &Past, daemon: &Daemon) -> Result<Vec<Release>, Problem> {
    let node = &past.points.status.node;
    let Some(member) = member(node, &past.site.machine.node) else { return Ok(Vec::new()) };
    model::present_releases(
        &past.site.component,
        &environment(&member.enrolment.ring),
        Agent { daemon, node },
    )
}

/// Finds a machine that has what was written since the point.
fn find_current_data(
    past: &Past,
    point: &Point,
    releases: &[Release],
    daemon: &Daemon,
) -> Result<Option<NodeId>, Problem> {
    let Points { component, status, history, .. } = &past.points;
    let machine = &past.site.machine;
    let mut machines = BTreeSet::from([history.present_owner(point)]);
    // A machine that has only installed the component's removal has no data of its own.
    if !releases.iter().all(Release::is_removal) {
        machines.insert(machine.node);
    }
    let in_use = machines_using(status, component);
    machines.retain(|node| in_use.contains(node));

    let is_held = |trouble: &Trouble| {
        trouble.obstacle == Some(Obstacle::DataHeld) && trouble.component.as_ref() == Some(component)
    };
    for (node, answer) in daemon.ask_each(&Vec::from_iter(machines), &request::Report) {
        match answer {
            Ok((_, troubles)) if troubles.all.iter().any(is_held) => {}
            Ok(_) => return Ok(Some(node)),
            Err(error) if node == machine.node => {
                return Err(call_error_with_name(&past.what(), &error, &machine.to_string()));
            }
            // The data of a lost owner is what this restore is for.
            Err(_) => {}
        }
    }
    Ok(None)
}

/// `now` asks for the newest data, which is not the newest point while a machine still has what was written since.
fn refuse_to_undo_current_data(facts: &Facts, point: &Point, at: At) -> Result<(), Problem> {
    let past = &facts.past;
    if past.accepts_loss || !at.includes(past.points.status.now_unix_ms) {
        return Ok(());
    }
    let Some(node) = facts.in_use_on.clone()? else { return Ok(()) };
    let points = &past.points;
    let why = format!(
        "{} has its current data, and the newest restore point lacks what was written since {}",
        Machine::of(node, &points.names),
        points.describe_time(point.made.unix_ms)
    );
    let todo = format!(
        "to go back to that point, name its time with `--at {}`, or add {}",
        timestamp(point.made.unix_ms),
        Risk::LostData
    );
    Err(Problem::refused(past.what(), why, todo))
}

/// Restores `base`, and has the machine bring it forward to that time.
fn plan_replay(past: &Past, base: &Point, unix_ms: u64) -> Result<RestorePlan, Problem> {
    let Past { site, points, .. } = past;
    if unix_ms > points.status.now_unix_ms {
        let why = format!("{} is in the future", timestamp(unix_ms));
        let todo = "check the time and its zone; `--at now` restores the newest point";
        return Err(Problem::usage(past.what(), why, todo));
    }
    let way_out = offer_without_replay(points, base);
    let Some(log) = points.history.find_log(base, site.machine.node, unix_ms) else {
        let why = "no log reaches that time, since the data was lost, moved or restored before its next restore point";
        return Err(Problem::not_found(past.what(), why, way_out));
    };

    let mut steps = vec![Step::Bring { to: site.clone(), point: past.places_of(base) }];
    if let LogSource::Point(later) = log {
        past.refuse_incomplete(later)?;
        steps.push(Step::Bring { to: site.clone(), point: past.places_of(later) });
    }
    steps.extend(Step::restore(site.clone(), Data::Replay { unix_ms, way_out }));
    Ok(RestorePlan { point: base.clone(), replay_to_unix_ms: Some(unix_ms), steps })
}

/// Returns the hint for a time that no log reaches.
fn offer_without_replay(points: &Points, base: &Point) -> String {
    if points.history.is_undone(base) {
        return format!(
            "the last point before that time may have writes that a restore has undone; choose one from \
             `swell snapshot list {} --all`",
            points.component
        );
    }
    format!("`--at {}` restores the last point before that time", timestamp(base.made.unix_ms))
}
