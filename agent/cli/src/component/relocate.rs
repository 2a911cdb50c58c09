//! `swell component move`.

use clap::Args;
use groundswell_explain::replicas::name;
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Proposal};
use groundswell_operations::relocation::{Facts, Move, Moving, Origin, directive_for};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::Directive;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::span;
use serde::Serialize;

use crate::operate::{self, Command, DryRunArgs, Question};
use crate::options::{AudienceArgs, TrustArgs};
use crate::recovery_key::RecoveryArgs;
use crate::saving;

/// Moves a replica that has state to another machine, with that state
#[derive(Args, Debug)]
#[command(
    after_help = "The component is down while its state is transferred. Needs the operator's key and the recovery key.
Components that share a volume with it move too, and so do an application's processes outside containers.
If its machine is lost, the newest copy that others keep is used. If the new machine owns the data already, none is \
transferred. An interrupted move can be repeated.
With `failover`, a move to a ready standby rehearses a takeover. It loses nothing, and needs no recovery key.

EXAMPLES:
  swell component move db
  swell component move db --to db-2
  swell component move db --from db-1 --to db-4 --yes"
)]
pub struct MoveArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    #[command(flatten)]
    audience: AudienceArgs,
    /// The machine to move it from [default: the only one]
    #[arg(long, value_name = "MACHINE")]
    from: Option<String>,
    /// The machine to move it to [default: a standby that is ready]
    #[arg(long, value_name = "MACHINE")]
    to: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    preview: DryRunArgs,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    own: TrustArgs,
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    directive: &'a Directive,
    /// The time from the order to stop until the new machine was seen to be ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    down_ms: Option<u64>,
}

pub(super) fn run(args: MoveArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let request = Move {
        component: args.component,
        audience: args.audience.select(),
        from: args.from,
        to: args.to,
        recovery: args.recovery.key(),
        trust: args.own.trust(),
    };
    operate::run(request, args.preview.consent_with(args.yes), context, screen)
}

fn names<'a>(groups: impl IntoIterator<Item = &'a GroupStatus>) -> String {
    groups.into_iter().map(name).collect::<Vec<_>>().join(", ")
}

impl Command for Move {
    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        let plan = proposal.plan();
        let from = plan.from.as_ref()?;
        let Facts { wording, to, .. } = proposal.facts();
        let mut text = String::new();
        for Moving { group, origin } in &plan.moving {
            let component = &group.component;
            match origin {
                Origin::Stateless => {}
                Origin::Live => text += &format!("The state of {component} moves to {to}. "),
                Origin::AtTarget => {
                    text += &format!("The data of {component} is on {to}, and stays as it is. ");
                }
                Origin::Copy(found) => {
                    text += &format!(
                        "{from} cannot send its state, so {component} gets its state of {}, and loses what came later. ",
                        wording.time(found.copy.head.unix_ms / 1000)
                    );
                }
            }
        }
        let all = names(plan.moving.iter().map(|moving| &moving.group));
        if plan.moving.len() > 1 {
            text += &format!("{all} share files. Stop them on {from}, and start them on {to}?");
        } else {
            text += &format!("Stop {all} on {from}, and start it on {to}?");
        }
        Some(Question { text, otherwise: proposal.operation().what() })
    }

    fn report(finished: Finished<Self>, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { facts, plan, outcome, .. } = finished;
        let Facts { group, to, has_arrived, .. } = &facts;
        let status = outcome.status.as_ref().expect("BUG: every move waits for the start");
        let mut text = String::new();
        if *has_arrived {
            text += &format!("{} is on {to} already\n", name(group));
        }
        if let Some(from) = &plan.from {
            for Moving { group, origin } in &plan.moving {
                text += &format!("{} runs on {to}", name(group));
                if let Some(unix_ms) = outcome.saved_unix_ms.get(&group.component) {
                    let date = context.wording(status).date(unix_ms / 1000);
                    text += &format!(", with its state of {date}; the old state stays on {from}");
                } else if *origin == Origin::AtTarget {
                    text += ", where its data was already";
                }
                text.push('\n');
            }
            if !plan.staying.is_empty() {
                let staying = names(&plan.staying);
                text += &format!("note: {from} keeps {staying}; move what must be on the same machine too\n");
            }
        }

        let down_ms =
            outcome.down_for.map(|down_for| u64::try_from(down_for.as_millis()).unwrap_or(u64::MAX));
        if let Some(down_ms) = down_ms
            && group.failover.is_some()
        {
            text += &format!("it was ready there {} after its stop, and has lost no write\n", span(down_ms));
        }
        let report = directive_for(group, status).map(|directive| Report { directive, down_ms });
        Ok(saving::output(&outcome.saved, &text, serde_json::json!(report), screen))
    }
}
