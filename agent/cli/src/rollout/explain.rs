//! `swell rollout explain`: explains a rollout's state as this node sees it.

use clap::Args;
use groundswell_api::messages::AgentStatus;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain as explain;
use groundswell_explain::gates::Gates;
use groundswell_explain::{explain_with, lacks_comparison, missing_lines};
use groundswell_operations::context::Context;
use groundswell_operations::rollout::find::{RolloutMatch, records};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{LocalError, RequirementStatus, RolloutStatus, gates};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;
use serde::Serialize;

use super::{WhichArgs, past};

/// Explains a rollout's state as this machine sees it
#[derive(Args, Debug)]
#[command(after_help = "Exits with 1 if the rollout was stopped.

EXAMPLES:
  swell rollout explain
  swell rollout explain web")]
pub struct ExplainArgs {
    #[command(flatten)]
    which: WhichArgs,
}

#[derive(Serialize)]
struct ExplainReport {
    rollout: RolloutId,
    hold: Hold,
    explanation: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    local_error: Option<LocalError>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    requires: Vec<RequirementStatus>,
    /// When the hold ends, in Unix seconds, if time alone ends it.
    #[serde(skip_serializing_if = "Option::is_none")]
    ends_at: Option<u64>,
    gates: gates::Gates,
}

/// The report on a past rollout, which uses the same JSON keys as that on a tracked one.
#[derive(Serialize)]
struct PastExplainReport<'a> {
    #[serde(flatten)]
    record: &'a RolloutRecord,
    explanation: String,
}

pub(super) fn run(args: &ExplainArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let which = args.which.selector();
    let agent = which.status_with_votes(&context.daemon()?)?;
    Ok(match which.find(&agent.node, || records(context))? {
        RolloutMatch::Tracked(rollout) => explain_tracked(rollout, &agent, context),
        RolloutMatch::Past(record) => explain_past(&record, context),
    })
}

fn explain_past(record: &RolloutRecord, context: &Context) -> CommandOutput {
    let explanation = explain::past::explain(record, &context.names());
    let text = format!("{explanation}\n");
    let report = PastExplainReport { record, explanation };
    CommandOutput::new(text, &report).with_success(record.ending != Some(Ending::Stopped))
}

fn explain_tracked(rollout: &RolloutStatus, agent: &AgentStatus, context: &Context) -> CommandOutput {
    let status = &agent.node;
    let wording = context.wording(status);
    let is_stopped = rollout.ending == Some(Ending::Stopped);
    let mut explanation = explain_with(status, rollout, &wording);
    if is_stopped
        && lacks_comparison(rollout)
        && let Some(record) = past::record_of(context, rollout.rollout)
    {
        explanation += &explain::past::found_worse(&record);
    }

    let transfers = agent.transfers.iter().filter(|transfer| transfer.rollout == rollout.rollout);
    let missing: Vec<String> = transfers.flat_map(missing_lines).collect();
    if !missing.is_empty() {
        explanation.push_str(&format!(
            "\nThis machine cannot fetch it: {}.\nIf no machine has them any more, publish it again with `swell release publish`, or run `swell deploy --force`.",
            missing.join(";\n")
        ));
    }
    let text = format!("{explanation}\n");
    let reason = Gates { status, rollout, wording: &wording }.reason();
    let report = ExplainReport {
        rollout: rollout.rollout,
        hold: rollout.hold,
        explanation,
        local_error: rollout.local_error.clone(),
        requires: rollout.requires.clone(),
        ends_at: reason.and_then(|reason| reason.ends_at),
        gates: rollout.gates.clone(),
    };
    CommandOutput::new(text, &report).with_success(!is_stopped)
}
