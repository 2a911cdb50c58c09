//! Chooses the machines that an incident concerns, and fetches their logs.

use std::fmt::Write;
use std::io;
use std::time::Duration;

use futures::StreamExt;
use groundswell_api::Client;
use groundswell_api::calls::permit::{Order, Permit};
use groundswell_api::calls::{Call, Caller, message};
use groundswell_api::logs::LogLine;
use groundswell_explain::Wording;
use groundswell_explain::describe::gates::utc;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{Status, VoteStatus};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::literal;

use super::{Archive, IncidentArgs};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::{Named, find, members_of};
use crate::orders::reader_key;

const AT_ONCE: usize = 8;
const TIME_LIMIT: Duration = Duration::from_secs(60);
const LOG_BYTES_MAX: usize = 16 << 20;

/// Those that were named, then the failed, those on trial and the healthy. If none has tried it, the agent's own.
pub(super) fn concerned(
    args: &IncidentArgs,
    votes: &[VoteStatus],
    status: &Status,
    wording: &Wording,
) -> Result<Vec<Named>, Problem> {
    let named = |node| Named::of(node, &wording.names);
    let mut machines = Vec::new();
    let urgency = |vote: &VoteStatus| match vote.state? {
        VoteState::Failed(_) => Some((0, vote.rank, vote.node)),
        VoteState::Trying => Some((1, vote.rank, vote.node)),
        VoteState::Healthy => Some((2, vote.rank, vote.node)),
        _ => None,
    };
    let mut tried: Vec<_> = votes.iter().filter_map(urgency).collect();
    tried.sort_unstable();
    tried.extend(tried.is_empty().then_some((0, 0, status.node)));
    let asked =
        args.machine.iter().map(|text| find(text, members_of(status).into_iter().map(named), "member"));
    for machine in asked.chain(tried.into_iter().take(args.machines).map(|(.., node)| Ok(named(node)))) {
        machines.extend(Some(machine?).filter(|machine| !machines.contains(machine)));
    }
    Ok(machines)
}

pub(super) fn add(
    archive: &mut Archive,
    args: &IncidentArgs,
    daemon: &Daemon,
    machines: &[Named],
    (own, component): (NodeId, &ComponentName),
    context: &Context,
) -> io::Result<()> {
    let order = || Order::RedactedLogs { component: component.clone(), lines: args.lines };
    // The agent's own machine needs no key.
    let key = std::cell::LazyCell::new(|| reader_key(daemon, context));
    if machines.iter().any(|machine| machine.node != own) {
        std::cell::LazyCell::force(&key);
    }
    let fetch = async |client: &Client, node: NodeId| {
        let call = if node == own {
            Call::Direct { order: order() }
        } else {
            let key =
                key.as_ref().map_err(|error| io::Error::other(format!("it needs a key from its `log_readers` ({}: {}); name one with --key, or the fleet directory with --dir", error.what, error.why)))?;
            let permit =
                Permit { node, challenge: client.call(node, Call::Challenge).await?, order: order() };
            Call::Permitted {
                permit: Signed::new(&permit, &[key]).map_err(|problem| io::Error::other(problem.why))?,
            }
        };
        tokio::time::timeout(TIME_LIMIT, read(client, node, &call)).await?
    };
    let progress = ProgressDisplay::new(context.screen);
    daemon.run(async |client| {
        let fetches = machines.iter().map(async |machine| (machine, fetch(client, machine.node).await));
        let mut fetched = futures::stream::iter(fetches).buffered(AT_ONCE).enumerate();
        while let Some((done, (machine, log))) = fetched.next().await {
            progress.step("logs", done as u64 + 1, machines.len() as u64);
            match log {
                Ok(log) => archive.add(&format!("logs/{}.log", file_name(machine)), log.as_bytes())?,
                Err(error) => archive.missing.push(format!("the log of {machine}: {error}")),
            }
        }
        Ok(())
    })
}

/// Machines name themselves, so the name is not trusted in a path.
fn file_name(machine: &Named) -> String {
    let name = machine.name.iter().flat_map(|name| name.chars().take(60).chain(['-']));
    name.map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect::<String>()
        + &machine.node.short()
}

async fn read(client: &Client, node: NodeId, call: &Call) -> io::Result<String> {
    let mut answers = Caller::send(client, node, message::encode(call, &[])?).await?;
    let mut text = String::new();
    while let (Some(lines), _) = message::read_answer::<Option<Vec<LogLine>>>(&mut answers).await? {
        for line in lines {
            let time = line.unix_ms.map(|ms| utc(ms / 1000) + " ").unwrap_or_default();
            let _ = writeln!(text, "{time}{} | {}", literal(&line.source), literal(&line.text));
        }
        if text.len() > 2 * LOG_BYTES_MAX {
            text.drain(..text.floor_char_boundary(text.len() - LOG_BYTES_MAX));
        }
    }
    Ok(text)
}
