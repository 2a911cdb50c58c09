//! A kill: an operator's order that fixes a flag's answer on every machine at once.

use std::time::{Duration, Instant};

use groundswell_api::messages::AgentStatus;
use groundswell_api::settings::FlagList;
use groundswell_explain::outline::Outline;
use groundswell_protocol::bounds::KILLS_MAX;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::trust::kill::Kill;
use groundswell_protocol::trust::policy::{FleetId, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::{AnySigner, sign_statement};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;

use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::operation::{Operation, Plan};
use crate::operator::{COUNTER_MAX, keys_and_documents};

/// How long to wait for an order that another operator gave to another agent at the same moment to arrive here.
const WATCH: Duration = Duration::from_secs(1);
const WATCH_EVERY: Duration = Duration::from_millis(100);
const TRIES_MAX: u32 = 4;

/// The request to kill a flag, or to lift its kill.
#[derive(Clone, Debug)]
pub struct KillFlag {
    pub flag: String,
    /// Without it, the flag answers false, or else each caller's own default.
    pub variant: Option<String>,
    pub reason: String,
    pub lift: bool,
    /// It goes on although the agent has no such flag or variant.
    pub force: bool,
    pub trust: AgentTrust,
}

pub struct Facts {
    agent: AgentStatus,
    flags: FlagList,
    keys: Vec<AnySigner>,
    bundle: FleetBundle,
}

pub struct KillPlan {
    /// Its register is chosen when it is submitted.
    wanted: Kill,
    /// What the flag answers from then on.
    pub answer: String,
    pub warnings: Vec<String>,
}

impl Plan for KillPlan {
    fn outline(&self) -> Outline {
        let Kill { flag, is_lifted, .. } = &self.wanted;
        let what = if *is_lifted { "the end of the kill" } else { "a kill" };
        Outline {
            steps: vec![format!("{flag} answers {}", self.answer)],
            signs: vec![format!("{what} of the flag {flag}")],
            warnings: self.warnings.clone(),
            ..Outline::default()
        }
    }
}

impl KillFlag {
    /// Returns the headline of a refusal.
    fn undone(&self) -> String {
        let verb = if self.lift { "released from its kill" } else { "killed" };
        format!("the flag {} was not {verb}", self.flag)
    }
}

impl Operation for KillFlag {
    type Facts = Facts;
    type Plan = KillPlan;
    type Outcome = Kill;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let daemon = context.daemon()?;
        let agent = daemon.status()?;
        let flags = daemon.request(async |client| client.flags().await)?;
        let (keys, bundle) = keys_and_documents(&self.trust, &daemon, agent.node.fleet, context)?;
        Ok(Facts { agent, flags, keys, bundle })
    }

    fn plan(&self, facts: &Facts) -> Result<KillPlan, Problem> {
        if !self.force {
            check_names(self, &facts.flags, &self.undone())?;
        }
        let wanted = Kill {
            register: 0,
            policy: facts.bundle.newest_policy().version,
            counter: 0,
            flag: self.flag.clone(),
            variant: self.variant.clone(),
            reason: self.reason.clone(),
            is_lifted: self.lift,
        };
        let mut warnings = Vec::new();
        if facts.agent.counters.links == 0 && facts.agent.node.members.len() > 1 {
            warnings.push("this agent has no links, so other machines learn it only when it has".to_owned());
        }
        Ok(KillPlan { wanted, answer: describe_answer(self, &facts.flags).to_owned(), warnings })
    }

    fn apply(&self, plan: &KillPlan, facts: &mut Facts, context: &Context) -> Result<Kill, Problem> {
        let what = self.undone();
        let daemon = context.daemon()?;
        let policy = facts.bundle.newest_policy();
        let signers = choose_signers(policy, RoleName::Operator, &facts.keys, &what)?;
        if facts.agent.node.policy < policy.version {
            daemon.submit_bundle(&facts.bundle)?;
        }
        submit(&plan.wanted, facts.bundle.fleet(), &signers, &daemon, &what)
    }
}

/// Fails for a flag or variant that the agent does not know, since a typing error must not look like a kill.
fn check_names(request: &KillFlag, list: &FlagList, what: &str) -> Result<(), Problem> {
    if request.lift {
        let killed: Vec<&str> = list.kills.iter().map(|kill| kill.flag.as_str()).collect();
        if !killed.contains(&request.flag.as_str()) {
            return Err(unknown_name(what, "it is not killed", &request.flag, &killed));
        }
        return Ok(());
    }

    let Some(flag) = list.flags.iter().find(|view| view.flag == request.flag) else {
        let flags: Vec<&str> = list.flags.iter().map(|view| view.flag.as_str()).collect();
        return Err(unknown_name(what, "this agent has no such flag", &request.flag, &flags));
    };
    if let Some(variant) = &request.variant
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

/// Says what the flag answers from now on.
fn describe_answer<'a>(request: &'a KillFlag, list: &FlagList) -> &'a str {
    if request.lift {
        return "by its own rules again";
    }
    if let Some(variant) = &request.variant {
        return variant;
    }
    let flag = list.flags.iter().find(|view| view.flag == request.flag);
    let lacks_false = flag.is_some_and(|flag| flag.variants.values().all(|value| *value != false));
    if lacks_false { "no value, so each caller uses its own default" } else { "false" }
}
