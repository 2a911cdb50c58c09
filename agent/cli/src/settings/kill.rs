//! `swell flag kill`: an operator's order that fixes a flag's answer on every machine at once.

use std::time::{Duration, Instant};

use clap::Args;
use groundswell_api::settings::FlagList;
use groundswell_protocol::bounds::KILLS_MAX;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::sign_statement;
use groundswell_release::nearest::nearest;
use groundswell_release::signers::choose_signers;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, literal};

use crate::context::Context;
use crate::daemon::Daemon;
use crate::operator::{COUNTER_MAX, keys_and_documents};
use crate::options::parse_note;
use crate::own_bundle::LocalBundleArgs;

/// Time for an order that another operator gave to another agent at the same moment to arrive here.
const WATCH: Duration = Duration::from_secs(1);
const WATCH_EVERY: Duration = Duration::from_millis(100);
const TRIES_MAX: u32 = 4;

/// Turns a flag off on every machine at once, until the kill is lifted
#[derive(Args, Debug)]
#[command(
    after_help = "Needs the operator's key, and no release. No later release of the flag ends the kill.

EXAMPLES:
  swell flag kill new-checkout --reason 'charges twice'
  swell flag kill search-engine --variant old
  swell flag kill new-checkout --lift"
)]
pub struct KillArgs {
    #[arg(value_parser = parse_note)]
    flag: String,
    /// What it answers [default: its variant that is false, else each caller's own default]
    #[arg(long, value_parser = parse_note, conflicts_with = "lift")]
    variant: Option<String>,
    /// Why, for the history
    #[arg(long, value_name = "TEXT", default_value = "", value_parser = parse_note)]
    reason: String,
    /// End the kill, so that the flag's own rules apply again
    #[arg(long)]
    lift: bool,
    /// Kill it even if this agent has no such flag or variant
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    own: LocalBundleArgs,
}

/// What the flag will answer. A typing error must not look like a kill.
fn answer(args: &KillArgs, all: &FlagList, what: &str) -> Result<String, CliError> {
    let missing = |why: String, names: Vec<&str>, written: &str| {
        let near = nearest(written, &names).map(|near| format!("did you mean {near}? ")).unwrap_or_default();
        Err(CliError::new(
            Code::NotFound,
            what,
            why,
            format!("{near}`swell flag list` shows them; --force goes on anyway"),
        ))
    };
    let flag = all.flags.iter().find(|one| one.flag == args.flag);
    match (flag, &args.variant) {
        _ if args.lift && all.kills.iter().all(|kill| kill.flag != args.flag) && !args.force => missing(
            "it is not killed".to_owned(),
            all.kills.iter().map(|kill| kill.flag.as_str()).collect(),
            &args.flag,
        ),
        _ if args.lift => Ok("by its own rules again".to_owned()),
        (None, _) if !args.force => missing(
            "this agent has no such flag".to_owned(),
            all.flags.iter().map(|one| one.flag.as_str()).collect(),
            &args.flag,
        ),
        (Some(flag), Some(variant)) if !flag.variants.contains_key(variant) && !args.force => missing(
            format!("it has no variant {variant}"),
            flag.variants.keys().map(String::as_str).collect(),
            variant,
        ),
        (_, Some(variant)) => Ok(variant.clone()),
        (Some(flag), None) if flag.variants.values().all(|value| *value != false) => {
            Ok("no value, so each caller uses its own default".to_owned())
        }
        _ => Ok("false".to_owned()),
    }
}

fn known(daemon: &Daemon) -> Result<Vec<Kill>, CliError> {
    Ok(daemon.status()?.node.kills.into_iter().map(|one| one.kill).collect())
}

pub(super) fn run(args: &KillArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = context.daemon()?;
    let what = format!(
        "the flag {} was not {}",
        args.flag,
        if args.lift { "released from its kill" } else { "killed" }
    );
    let refused = |why: String| CliError::new(Code::Refused, &what, why, "see `swell flag list`");
    let status = daemon.status()?;
    let answer = answer(args, &daemon.request(async |client| client.flags().await)?, &what)?;
    let (keys, bundle) = keys_and_documents(&args.own, &daemon, status.node.fleet, context)?;
    let policy = bundle.newest_policy();
    let signers = choose_signers(policy, RoleName::Operator, &keys, &what)?;
    if status.node.policy < policy.version {
        daemon.submit_bundle(&bundle)?;
    }
    let KillArgs { flag, variant, reason, lift, .. } = args;
    let wanted = Kill {
        register: 0,
        policy: policy.version,
        counter: 0,
        flag: flag.clone(),
        variant: variant.clone(),
        reason: reason.clone(),
        is_lifted: *lift,
    };
    for _ in 0..TRIES_MAX {
        let kill = wanted
            .clone()
            .place(&known(&daemon)?)
            .ok_or_else(|| refused(format!("{KILLS_MAX} flags are killed already")))?;
        if kill.counter > COUNTER_MAX {
            return Err(refused(format!(
                "the agent reports {} changes of it, which is implausible",
                kill.counter
            )));
        }
        daemon.submit_fact(
            &sign_statement(bundle.fleet(), Statement::Kill(kill.clone().into()), &signers)?.signed,
        )?;
        let began = Instant::now();
        let mut now = known(&daemon)?;
        while now.contains(&kill) && began.elapsed() < WATCH {
            std::thread::sleep(WATCH_EVERY);
            now = known(&daemon)?;
        }
        match now.iter().find(|other| other.flag == *flag && !other.is_lifted) {
            Some(other) if other.register == kill.register && *other != kill => {
                return Err(refused(format!(
                    "somebody else killed it at the same moment, and that holds: {:?}",
                    other.reason
                )));
            }
            in_force if in_force.is_some() != *lift => {
                let mut text =
                    format!("{} answers {}\n", context.screen.strong(&literal(flag)), literal(&answer));
                if status.counters.links == 0 && status.node.members.len() > 1 {
                    text += &context.screen.warn(
                        "warning: this agent has no links, so other machines learn it only when it has\n",
                    );
                }
                return Ok(CommandOutput::new(text, &kill));
            }
            _ => {}
        }
    }
    Err(refused("other operators keep changing kills at the same time".to_owned()))
}
