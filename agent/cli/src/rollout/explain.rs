//! `swell rollout explain`: explains a rollout's state as this node sees it.

use clap::Args;
use groundswell_explain as explain;
use groundswell_explain::gates::Gates;
use groundswell_explain::{explain_with, lacks_comparison, missing_lines};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{LocalError, RequirementStatus, gates};
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::CommandOutput;
use serde::Serialize;

use super::find::{RolloutMatch, RolloutSelector};
use super::past;
use crate::context::Context;

/// Explains a rollout's state as this node sees it
#[derive(Args, Debug)]
#[command(after_help = "Exits with 1 if the rollout was stopped.

EXAMPLES:
  swell rollout explain
  swell rollout explain web")]
pub struct ExplainArgs {
    #[command(flatten)]
    which: RolloutSelector,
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

pub(super) fn run(args: &ExplainArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let agent = context.daemon()?.status()?;
    let status = agent.node;
    let transfers = agent.transfers;
    let rollout = match args.which.find(&status, || past::records(context))? {
        RolloutMatch::Tracked(rollout) => rollout,
        RolloutMatch::Past(record) => {
            let explanation = explain::past::explain(&record, &context.names());
            let text = format!("{explanation}\n");
            let explained = past::PastExplainReport { record: &record, explanation };
            return Ok(
                CommandOutput::new(text, &explained).with_success(record.ending != Some(Ending::Stopped))
            );
        }
    };
    let wording = context.wording(&status);
    let mut explanation = explain_with(&status, rollout, &wording);
    if rollout.ending == Some(Ending::Stopped) && lacks_comparison(rollout) {
        let record = past::record_of(context, rollout.rollout);
        explanation.extend(record.as_ref().map(explain::past::found_worse));
    }
    let of_rollout = transfers.iter().filter(|transfer| transfer.rollout == rollout.rollout);
    let missing: Vec<String> = of_rollout.flat_map(missing_lines).collect();
    if !missing.is_empty() {
        explanation.push_str(&format!(
            "\nThis node cannot fetch it: {}.\nIf no machine has them any more, `swell release publish` it again.",
            missing.join(";\n")
        ));
    }
    let text = format!("{explanation}\n");
    let explained = ExplainReport {
        rollout: rollout.rollout,
        hold: rollout.hold,
        explanation,
        local_error: rollout.local_error.clone(),
        requires: rollout.requires.clone(),
        ends_at: Gates { status: &status, rollout, wording: &wording }
            .reason()
            .and_then(|reason| reason.ends_at),
        gates: rollout.gates.clone(),
    };
    Ok(CommandOutput::new(text, &explained).with_success(rollout.ending != Some(Ending::Stopped)))
}
