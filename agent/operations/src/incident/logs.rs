//! Chooses the machines that an incident concerns, and fetches their logs.

use std::fmt::Write;
use std::io;
use std::time::Duration;

use futures::StreamExt;
use groundswell_api::Client;
use groundswell_api::calls::Caller;
use groundswell_api::calls::permit::{Order, Permit};
use groundswell_api::calls::request::{Challenge, Obey};
use groundswell_explain::Wording;
use groundswell_explain::describe::gates::utc;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{Status, VoteStatus};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_units::formatting::literal;

use super::IncidentRequest;
use super::archive::Archive;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::{Machine, find, members_of};
use crate::orders::{LogOrder, reader_key};

const AT_ONCE: usize = 8;
const TIME_LIMIT: Duration = Duration::from_secs(60);
const LOG_BYTES_MAX: usize = 16 << 20;

/// Returns the machines whose logs are wanted: those that were named, then those that have tried the release. If none
/// has tried it, the agent's own machine stands in.
pub(super) fn concerned(
    request: &IncidentRequest,
    votes: &[VoteStatus],
    status: &Status,
    wording: &Wording,
) -> Result<Vec<Machine>, Problem> {
    let named = |node| Machine::of(node, &wording.names);
    let mut nodes = Vec::new();
    for text in &request.named_machines {
        let members = members_of(status).into_iter().map(named);
        nodes.push(find(text, members, "member")?.node);
    }

    let mut tried = machines_that_tried(votes);
    if tried.is_empty() {
        tried.push(status.node);
    }
    nodes.extend(tried.into_iter().take(request.tried_machines));

    let mut machines = Vec::new();
    for machine in nodes.into_iter().map(named) {
        if !machines.contains(&machine) {
            machines.push(machine);
        }
    }
    Ok(machines)
}

/// Returns the failed machines, then those on trial, then the healthy ones, each by rank.
fn machines_that_tried(votes: &[VoteStatus]) -> Vec<NodeId> {
    let priority = |vote: &VoteStatus| match vote.state? {
        VoteState::Failed(_) => Some(0),
        VoteState::Trying => Some(1),
        VoteState::Healthy => Some(2),
        _ => None,
    };
    let mut tried: Vec<&VoteStatus> = votes.iter().filter(|vote| priority(vote).is_some()).collect();
    tried.sort_by_key(|vote| (priority(vote), vote.rank, vote.node));
    tried.iter().map(|vote| vote.node).collect()
}

/// Sends `order` to each machine, and adds its log to the archive or notes why it is missing.
pub(super) fn add(
    archive: &mut Archive,
    order: &Order,
    machines: &[Machine],
    daemon: &Daemon,
    agent_node: NodeId,
    context: &Context,
) -> io::Result<()> {
    // The agent's own machine needs no key.
    let needs_key = machines.iter().any(|machine| machine.node != agent_node);
    let key = needs_key.then(|| reader_key(Subject::new(&[], order.component()), daemon, context));
    let fetch = async |client: &Client, node: NodeId| {
        let request = match &key {
            Some(key) if node != agent_node => {
                let key = key.as_ref().map_err(missing_key)?;
                sign(client, node, order.clone(), key).await?
            }
            _ => Obey::direct(order.clone()),
        };
        tokio::time::timeout(TIME_LIMIT, read(client, node, &request)).await?
    };

    let progress = context.observer.meter();
    daemon.run(async |client| {
        let fetches = machines.iter().map(async |machine| (machine, fetch(client, machine.node).await));
        let mut fetched = futures::stream::iter(fetches).buffered(AT_ONCE).enumerate();
        while let Some((done, (machine, log))) = fetched.next().await {
            progress.step("logs", done as u64 + 1, machines.len() as u64);
            match log {
                Ok(log) => archive.add_log(&file_name(machine), &log)?,
                Err(error) => archive.note_missing(format!("the log of {machine}: {error}")),
            }
        }
        Ok(())
    })
}

fn missing_key(error: &Problem) -> io::Error {
    io::Error::other(format!(
        "it needs a key from its `log_readers` ({}: {}); name one with --key, or the fleet directory with --dir",
        error.what, error.why
    ))
}

async fn sign(client: &Client, node: NodeId, order: Order, key: &AnySigner) -> io::Result<LogOrder> {
    let challenge = client.ask(node, &Challenge).await?;
    match Signed::new(&Permit { node, challenge, order }, &[key]) {
        Ok(permit) => Ok(Obey::permitted(permit)),
        Err(problem) => Err(io::Error::other(problem.why)),
    }
}

/// Returns a name like `web-1-1a2b3c4d`. Machines name themselves, so their names are not trusted in a path.
fn file_name(machine: &Machine) -> String {
    let id = machine.node.short();
    let Some(name) = &machine.name else { return id };
    let safe_name: String = name
        .chars()
        .take(60)
        .map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' })
        .collect();
    format!("{safe_name}-{id}")
}

/// Reads one machine's log as text. Of a very long log only the end is kept.
async fn read(client: &Client, node: NodeId, request: &LogOrder) -> io::Result<String> {
    let mut answers = client.subscribe(node, request).await?;
    let mut text = String::new();
    while let Some(lines) = answers.next().await? {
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
