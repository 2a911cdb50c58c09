//! `swell flag kill`: an operator's order that fixes a flag's answer on every machine at once.

use std::time::{Duration, Instant};

use clap::Args;
use groundswell_api::messages::AgentStatus;
use groundswell_api::settings::FlagList;
use groundswell_protocol::bounds::KILLS_MAX;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::policy::{FleetId, RoleName};
use groundswell_release::keys::{AnySigner, sign_statement};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::literal;

use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::operator::{COUNTER_MAX, keys_and_documents};
use crate::options::parse_note;

/// How long to wait for an order that another operator gave to another agent at the same moment to arrive here.
const WATCH: Duration = Duration::from_secs(1);
const WATCH_EVERY: Duration = Duration::from_millis(100);
const TRIES_MAX: u32 = 4;

/// Turns a flag off on every machine at once, until the kill is lifted
#[derive(Args, Debug)]
#[command(
    after_help = "Needs the operator's key, but no release. Later releases of the flag do not lift the kill.

EXAMPLES:
  swell flag kill new-checkout --reason 'charges twice'
  swell flag kill search-engine --variant old
  swell flag kill new-checkout --lift"
)]
pub struct KillArgs {
    #[arg(value_parser = parse_note)]
    flag: String,
    /// The variant to serve [default: the one whose value is false, else each caller's own default]
    #[arg(long, value_parser = parse_note, conflicts_with = "lift")]
    variant: Option<String>,
    /// The reason, recorded in the history
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    reason: String,
    /// Lift the kill, so that the flag's own rules apply again
    #[arg(long)]
    lift: bool,
    /// Kill it even if this agent has no such flag or variant
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    own: AgentTrust,
}

pub(super) fn run(args: &KillArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let verb = if args.lift { "released from its kill" } else { "killed" };
    let what = format!("the flag {} was not {verb}", args.flag);
    let agent = daemon.status()?;
    let flags = daemon.request(async |client| client.flags().await)?;
    if !args.force {
        check_names(args, &flags, &what)?;
    }

    let (keys, bundle) = keys_and_documents(&args.own, &daemon, agent.node.fleet, context)?;
    let policy = bundle.newest_policy();
    let signers = choose_signers(policy, RoleName::Operator, &keys, &what)?;
    if agent.node.policy < policy.version {
        daemon.submit_bundle(&bundle)?;
    }

    let wanted = Kill {
        register: 0,
        policy: policy.version,
        counter: 0,
        flag: args.flag.clone(),
        variant: args.variant.clone(),
        reason: args.reason.clone(),
        is_lifted: args.lift,
    };
    let kill = submit(&wanted, bundle.fleet(), &signers, &daemon, &what)?;
    Ok(CommandOutput::new(render(args, &flags, &agent, context.screen), &kill))
}

/// Fails for a flag or variant that the agent does not know, since a typing error must not look like a kill.
fn check_names(args: &KillArgs, list: &FlagList, what: &str) -> Result<(), Problem> {
    if args.lift {
        let killed: Vec<&str> = list.kills.iter().map(|kill| kill.flag.as_str()).collect();
        if !killed.contains(&args.flag.as_str()) {
            return Err(unknown_name(what, "it is not killed", &args.flag, &killed));
        }
        return Ok(());
    }

    let Some(flag) = list.flags.iter().find(|view| view.flag == args.flag) else {
        let flags: Vec<&str> = list.flags.iter().map(|view| view.flag.as_str()).collect();
        return Err(unknown_name(what, "this agent has no such flag", &args.flag, &flags));
    };
    if let Some(variant) = &args.variant
        && !flag.variants.contains_key(variant)
    {
        let variants: Vec<&str> = flag.variants.keys().map(String::as_str).collect();
        return Err(unknown_name(what, &format!("it has no variant {variant}"), variant, &variants));
    }
    Ok(())
}

fn unknown_name(what: &str, why: &str, written: &str, known: &[&str]) -> Problem {
    let near = nearest(written, known).map(|near| format!("did you mean {near}? ")).unwrap_or_default();
    let todo = format!("{near}`swell flag list` shows them; --force goes on anyway");
    Problem::not_found(what, why, todo)
}

/// Finds a register for the kill, signs and submits it. Tries again if the flag is then not as it was wanted.
fn submit(
    wanted: &Kill,
    fleet: FleetId,
    signers: &[&AnySigner],
    daemon: &Daemon,
    what: &str,
) -> Result<Kill, Problem> {
    let refused = |why: String| Problem::refused(what, why, "see `swell flag list`");
    for _ in 0..TRIES_MAX {
        let Some(kill) = wanted.clone().place(&known_kills(daemon)?) else {
            return Err(refused(format!("{KILLS_MAX} flags are killed already")));
        };
        if kill.counter > COUNTER_MAX {
            let why = format!("the agent reports {} changes of it, which is implausible", kill.counter);
            return Err(refused(why));
        }
        let fact = sign_statement(fleet, Statement::Kill(kill.clone().into()), signers)?;
        daemon.submit_fact(&fact.signed)?;

        let kills = watch(&kill, daemon)?;
        let in_force = kills.iter().find(|other| other.flag == wanted.flag && !other.is_lifted);
        if let Some(other) = in_force
            && other.register == kill.register
            && *other != kill
        {
            let why =
                format!("somebody else killed it at the same moment, and that holds: {:?}", other.reason);
            return Err(refused(why));
        }
        let has_worked = if wanted.is_lifted { in_force.is_none() } else { in_force.is_some() };
        if has_worked {
            return Ok(kill);
        }
    }
    Err(refused("other operators keep changing kills at the same time".to_owned()))
}

/// Returns the agent's kills after [`WATCH`], or as soon as `kill` has been replaced.
fn watch(kill: &Kill, daemon: &Daemon) -> Result<Vec<Kill>, Problem> {
    let began = Instant::now();
    loop {
        let kills = known_kills(daemon)?;
        if !kills.contains(kill) || began.elapsed() >= WATCH {
            return Ok(kills);
        }
        std::thread::sleep(WATCH_EVERY);
    }
}

fn known_kills(daemon: &Daemon) -> Result<Vec<Kill>, Problem> {
    Ok(daemon.status()?.node.kills.into_iter().map(|entry| entry.kill).collect())
}

fn render(args: &KillArgs, list: &FlagList, agent: &AgentStatus, screen: Screen) -> String {
    let answer = describe_answer(args, list);
    let mut text = format!("{} answers {}\n", screen.strong(&literal(&args.flag)), literal(answer));
    if agent.counters.links == 0 && agent.node.members.len() > 1 {
        text +=
            &screen.warn("warning: this agent has no links, so other machines learn it only when it has\n");
    }
    text
}

/// Says what the flag answers from now on.
fn describe_answer<'a>(args: &'a KillArgs, list: &FlagList) -> &'a str {
    if args.lift {
        return "by its own rules again";
    }
    if let Some(variant) = &args.variant {
        return variant;
    }
    let flag = list.flags.iter().find(|view| view.flag == args.flag);
    let lacks_false = flag.is_some_and(|flag| flag.variants.values().all(|value| *value != false));
    if lacks_false { "no value, so each caller uses its own default" } else { "false" }
}
