//! `swell fleet upgrade` and `swell fleet reboot`: release the component `swell.os`, which has only a definition.
//!
//! | module | job |
//! |---|---|
//! | `survey` | asks the machines, before and after |
//! | `work` | which machines change, and the versions to sign |
//! | `gaps` | what is left out, which decides the exit code |
//! | `hazards` | what must be mended first, what will be down, and what has failed over |

mod gaps;
mod hazards;
mod survey;
mod work;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use groundswell_explain::Wording;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::definition::{self, Upgrade};
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, render_warnings};
use groundswell_units::formatting::truncated_list;
use serde::Serialize;

use self::gaps::Gap;
use self::survey::{Survey, Wanted};
use self::work::Work;
use super::FleetArgs;
use super::overview::State;
use super::parts::Parts;
use super::publication::leave_for_signers;
use super::session::{ScratchLocation, Session, parse_fleet};
use crate::context::Context;
use crate::following::{Followed, Outcome};
use crate::following::{Naming, Until};
use crate::options::AudienceArgs;
use crate::orders::find_member;
use crate::publishing::follow::follow;
use crate::publishing::{self, Origin, Publication, Signatures, Terms};
use crate::secrets_key::SecretsKey;

const UNCHANGED: &str = "no machine was changed";
const PACKAGES_SHOWN: usize = 5;

/// Upgrades the operating system's packages in waves, and reboots where that is needed
#[derive(Args, Debug)]
#[command(
    after_help = "Each machine must allow this, with `swell join --allow upgrades`. One that gets worse stops the waves.
Exits with 0 when the machines have the signed versions and no security update remains, with 1 when it was stopped or has left something out, with 6 when it can do nothing about what is left out, and with 8 when it waits.

EXAMPLES:
  swell fleet upgrade --dry-run
  swell fleet upgrade --security
  swell fleet upgrade --ring staging --ring production   # in this order
  swell fleet upgrade --machine web-3"
)]
pub struct UpgradeArgs {
    /// Only security updates, and what they need
    #[arg(long)]
    security: bool,
    #[command(flatten)]
    waves: WaveArgs,
}

/// Reboots machines in waves
#[derive(Args, Debug)]
#[command(
    after_help = "Each machine must allow this, with `swell join --allow upgrades`. One that does not come back healthy stops the waves.

EXAMPLES:
  swell fleet reboot --if-needed
  swell fleet reboot --machine web-3"
)]
pub struct RebootArgs {
    /// Only the machines on which installed updates wait for a reboot
    #[arg(long)]
    if_needed: bool,
    #[command(flatten)]
    waves: WaveArgs,
}

#[derive(Args, Debug)]
struct WaveArgs {
    #[command(flatten)]
    audience: AudienceArgs,
    /// All environments, in any order unless the plan has one
    #[arg(long, conflicts_with = "ring")]
    everywhere: bool,
    /// Only this machine; may be repeated
    #[arg(long, value_name = "MACHINE", value_delimiter = ',')]
    machine: Vec<String>,
    /// How long load balancers get to turn away from a machine
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_drain)]
    drain: u32,
    /// The rollout plan [default: one machine at a time, which is then watched for 2 min]
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Exit once the release is published, without waiting for the rollout
    #[arg(long)]
    detach: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Release it even if it has nothing to do, would have to wait, or replaces another
    #[arg(long)]
    force: bool,
    /// The fleet's id, if there is no fleet directory [default: $SWELL_FLEET]
    #[arg(long, value_name = "ID", value_parser = parse_fleet)]
    fleet: Option<FleetId>,
}

fn parse_drain(text: &str) -> Result<u32, &'static str> {
    let seconds =
        groundswell_units::parse::duration(text).and_then(|time| u32::try_from(time.as_secs()).ok());
    seconds.filter(|seconds| *seconds <= Upgrade::DRAIN_MAX_S).ok_or("write a time of up to 15 min, like 45s")
}

#[derive(Serialize)]
struct Report<'a> {
    state: State,
    #[serde(flatten)]
    work: &'a Work,
    warnings: Vec<String>,
    /// What keeps a rollout that is done from being a success.
    left_out: Vec<Gap>,
    rollout: Option<RolloutId>,
    /// Where the release waits for other signers.
    directory: Option<PathBuf>,
    result: Option<&'a Followed>,
}

pub fn upgrade(args: &UpgradeArgs, context: &Context) -> Result<ExitCode, Problem> {
    run(if args.security { Wanted::Security } else { Wanted::AllUpdates }, &args.waves, context)
}

pub fn reboot(args: &RebootArgs, context: &Context) -> Result<ExitCode, Problem> {
    run(if args.if_needed { Wanted::NeededReboots } else { Wanted::AllReboots }, &args.waves, context)
}

fn run(wanted: Wanted, args: &WaveArgs, context: &Context) -> Result<ExitCode, Problem> {
    let options = FleetArgs {
        plan: args.plan.clone(),
        dry_run: args.dry_run,
        force: args.force,
        fleet: args.fleet,
        ..FleetArgs::default()
    };
    let session = &Session::open(&options, Path::new("."), ScratchLocation::Temporary, context)?;
    let context = &session.context;
    let mut parts = Parts::new(session, &options, &SecretsKey::default(), args.choose_audience(session)?);
    session.check_key_limits(&options, &[Subject::new(&parts.audience.rings, Some(&ComponentName::os()))])?;
    parts.refuse_second_rollout(&ComponentName::os())?;

    let mut named = Vec::new();
    for text in &args.machine {
        named.push(find_member(text, &session.node, context)?.node);
    }
    let wording = context.wording(&session.node);
    let survey = Survey::take(session, &parts.audience, named, wanted, &wording)?;
    let work = Work::of(&survey, &wording)?;
    let foreseen = gaps::foreseen(&survey);
    let mut report = Report {
        state: State::Unchanged,
        work: &work,
        warnings: foreseen.iter().map(|gap| gap.describe(&wording)).collect(),
        left_out: Vec::new(),
        rollout: None,
        directory: None,
        result: None,
    };
    if work.machines.is_empty() && !args.force {
        check_nothing_left_out(foreseen, &survey, args, context, &wording)?;
        let headline = if report.warnings.is_empty() {
            format!("nothing to do: {}\n", wanted.describe_nothing())
        } else {
            "nothing to do\n".to_owned()
        };
        let text = headline + &render_warnings(&report.warnings, context.screen);
        return context.screen.print(&CommandOutput::new(text, &report));
    }

    let upgrade = work.to_upgrade(&survey, args.drain);
    parts.add_upgrade(&upgrade, work.note(), args)?;
    let release = parts.built[0].release.clone();
    let status = session.daemon.fleet_status(&*context.observer)?;
    match hazards::check(&survey, &work, &release.manifest().plan, &status.node, &wording) {
        Err(refusal) if args.force || args.dry_run => report.warnings.push(refusal.why),
        checked => checked?,
    }
    report.warnings.extend(hazards::downtime(&work, &status, &wording));
    report.warnings.append(&mut parts.warnings);

    let terms = Terms { origin: Origin::New, force: args.force, what: UNCHANGED.to_owned() };
    let overview = work.describe(&release.manifest().plan, &wording);
    let publication = Publication::check(release.into(), terms, &session.fleet, &status, context)?;
    report.warnings.extend(publication.warnings());
    let overview = overview + &render_warnings(&report.warnings, context.screen);
    let before = Before { status: &status.node, survey: &survey, upgrade: &upgrade };
    publish(&session, publication, overview, report, args, &before)
}

/// A weekly run must not report that all is well because nobody could tell, or nothing could be done.
fn check_nothing_left_out(
    mut gaps: Vec<Gap>,
    survey: &Survey,
    args: &WaveArgs,
    context: &Context,
    wording: &Wording,
) -> Result<(), Problem> {
    let has_willing = survey.willing().next().is_some();
    // These options promise no result, so only faults count.
    let promises_nothing = args.dry_run || args.detach;
    if has_willing {
        gaps.retain(|gap| gap.counts(|risk| promises_nothing || context.accepts(risk)));
        if gaps.is_empty() {
            return Ok(());
        }
    }
    let why = Vec::from_iter(gaps.iter().map(|gap| gap.describe(wording))).join("\n  ");
    let todo = if has_willing { gaps::remedy(&gaps) } else { "fix that, and try again".to_owned() };
    Err(Problem::refused(UNCHANGED, why, todo))
}

/// What the outcome is compared with.
struct Before<'a> {
    status: &'a Status,
    survey: &'a Survey,
    upgrade: &'a Upgrade,
}

fn publish(
    session: &Session,
    mut publication: Publication,
    overview: String,
    mut report: Report<'_>,
    args: &WaveArgs,
    before: &Before<'_>,
) -> Result<ExitCode, Problem> {
    let context = &session.context;
    let screen = context.screen;
    if args.dry_run {
        report.state = State::DryRun;
        return screen
            .print(&CommandOutput::new(overview + "nothing was signed, since this is a dry run\n", &report));
    }
    if !screen.json {
        screen.show(&CommandOutput::new(overview, &()))?;
    }
    if !args.yes {
        prompt::confirm("This cannot be undone. Sign it and roll it out?", UNCHANGED)?;
    }

    let rollout = publication.set().releases()[0].rollout();
    report.rollout = Some(rollout);
    if let Signatures::Lacking(signatures) = publication.sign(&publishing::keys(&session.fleet, context)?)? {
        let (path, text) = leave_for_signers(publication.set(), &signatures)?;
        screen.show(&CommandOutput::new(
            text,
            &Report { state: State::Unsigned, directory: Some(path), ..report },
        ))?;
        return Ok(ExitCode::from(ProblemKind::Waiting as u8));
    }
    publication.publish(context)?;
    report.state = State::Published;
    if args.detach {
        let text = context.next(&format!("rollout wait {}", rollout.0.short()));
        return screen.print(&CommandOutput::new(text, &report));
    }
    if !screen.json {
        screen
            .show(&CommandOutput::new(screen.faint("rolling out; Ctrl-C leaves it running") + "\n", &()))?;
    }
    let followed = follow(&[rollout], Until::Wait, Naming::InBundles, context)?;
    conclude(&followed, report, before, context)
}

/// Votes say that machines are healthy, but not what they have. So they are asked before success is reported.
fn conclude(
    followed: &Followed,
    mut report: Report<'_>,
    before: &Before<'_>,
    context: &Context,
) -> Result<ExitCode, Problem> {
    let screen = context.screen;
    let mut failovers = Vec::new();
    // The outcome matters more than these warnings, which `swell status` has too.
    if let Ok(after) = context.daemon().and_then(|daemon| daemon.status()) {
        failovers = hazards::failovers_between(before.status, &after.node, &context.wording(&after.node));
    }
    let mut text = render_warnings(&failovers, screen);
    report.warnings.extend(failovers);
    if followed.outcome != Outcome::Done {
        return followed.print(text, &Report { result: Some(followed), ..report }, context);
    }

    let mut again = report.work.participants();
    let has_obstacle = before.survey.willing().filter(|(_, offer)| offer.obstacle.is_some());
    again.extend(has_obstacle.map(|(node, _)| node).chain(before.survey.errors.keys().copied()));
    again.sort_unstable();
    again.dedup();
    let after = before.survey.repeat(&again, context);
    report.left_out = gaps::remaining(before.survey, &after, report.work, before.upgrade);
    report.left_out.retain(|gap| gap.counts(|risk| context.accepts(risk)));

    text += &followed.describe(context);
    let mut code = ExitCode::SUCCESS;
    if !report.left_out.is_empty() {
        let wording = context.wording(before.status);
        let mut lines = Vec::from_iter(report.left_out.iter().map(|gap| gap.describe(&wording)));
        lines.push(gaps::remedy(&report.left_out));
        text += &format!("{} {}\n", screen.bad("missing"), lines.join("\n        "));
        code = ExitCode::from(ProblemKind::Failed as u8);
    }
    screen.show(&CommandOutput::new(text, &Report { result: Some(followed), ..report }))?;
    Ok(code)
}

impl WaveArgs {
    /// Refuses to guess which environment may have the canary.
    fn choose_audience(&self, session: &Session) -> Result<Select, Problem> {
        let audience = session.require_members(self.audience.select())?;
        let environments = Vec::from_iter(session.model.environments(&audience));
        let is_chosen = self.everywhere || !audience.rings.is_empty() || !self.machine.is_empty();
        if environments.len() > 1 && !is_chosen {
            let why = format!("the fleet has the environments {}", truncated_list(&environments, 8));
            let todo = "name them with --ring, in the order in which they should go, or add --everywhere";
            return Err(Problem::usage(UNCHANGED, why, todo));
        }
        Ok(audience)
    }
}

impl Parts<'_> {
    fn add_upgrade(&mut self, upgrade: &Upgrade, note: String, options: &WaveArgs) -> Result<(), Problem> {
        // The time makes it unique, since machines tell versions apart by their files.
        let now = jiff::Timestamp::now();
        let text = format!("# {now}\n{}", upgrade.to_definition());
        if text.len() > definition::BYTES_MAX {
            let why =
                format!("its list has {} bytes, and a release holds {}", text.len(), definition::BYTES_MAX);
            let todo = "begin with --security, or take fewer machines at once with an option like --class";
            return Err(Problem::refused(UNCHANGED, why, todo));
        }
        let tree = self.session.new_tree();
        fs::create_dir(&tree)
            .and_then(|()| fs::write(tree.join(DEFINITION_FILE), text))
            .map_err(|error| Problem::writing(&tree, &error))?;

        let name = ComponentName::os();
        let before = self.session.predecessors(&name, &self.audience);
        let mut args = self.build_args(&name, now.strftime("%Y-%m-%d.%H%M%S").to_string(), &tree, &before);
        args.note = note;
        args.audience = options.audience.select();
        self.build(&args, &before).map(drop)
    }
}
