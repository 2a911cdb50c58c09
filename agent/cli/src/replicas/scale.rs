//! `swell component scale --replicas`: sets the number of replicas, within the release's bounds.

use groundswell_explain::health::effects::of_replicas;
use groundswell_explain::replicas::{describe_machines, name};
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::placement::Replicas;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::count;

use super::{GroupArgs, direct, wait_for};
use crate::context::Context;
use crate::orders::announce;
use crate::own_bundle::LocalBundleArgs;

/// `None` stands for `auto`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Number(Option<u16>);

pub(crate) fn parse_number(text: &str) -> Result<Number, &'static str> {
    if text.trim().eq_ignore_ascii_case("auto") {
        return Ok(Number(None));
    }
    text.trim()
        .parse()
        .map(|number| Number(Some(number)))
        .map_err(|_| "write a number of replicas, or `auto`")
}

pub(crate) fn run(
    (args, Number(number)): (&GroupArgs, Number),
    (own, detach): (&LocalBundleArgs, bool),
    reason: &str,
    context: &Context,
) -> Result<CommandOutput, CliError> {
    let daemon = context.daemon()?;
    let what = format!("{} was not scaled", args.component);
    let status = daemon.status()?.node;
    let group = args.find(&status, &what)?;
    let Replicas { min, max, has_state, .. } = group.rules;
    if let Some(number) = number.filter(|number| !(min..=max).contains(number)) {
        let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
        let todo = match number {
            0 => "use `swell component remove`".to_owned(),
            _ if has_state => format!("write replicas = {number} in its definition, and deploy that"),
            _ => format!(
                "write replicas = {{ min = {}, max = {} }} in its definition, and deploy that",
                min.min(number),
                max.max(number)
            ),
        };
        return Err(CliError::new(
            Code::Refused,
            what,
            format!("its release allows {range}, not {number}"),
            todo,
        ));
    }
    let demand =
        Demand::Scale { group: group.id, component: group.component.clone(), replicas: number.unwrap_or(0) };
    announce(&of_replicas(group, number), true, context)?;
    direct(&daemon, (demand, number.is_none(), reason), own, &what, context)?;
    let awaited = |one: &groundswell_protocol::placement::status::GroupStatus| {
        one.id == group.id && (one.scaled_to != number || !one.is_settled())
    };
    let status = match detach {
        true => daemon.status()?.node,
        false => {
            wait_for(&daemon, ("waiting for the replicas", "not all replicas are ready"), context, awaited)?
        }
    };
    let group = args.find(&status, &what)?;
    let replicas = count(number.unwrap_or(group.wanted), "replica");
    let mut text = match detach {
        true => format!("{} is to have {replicas}\n", name(group)),
        false => format!(
            "{} has {replicas}, on {}\n",
            name(group),
            describe_machines(group, &context.wording(&status))
        ),
    };
    if number.is_some() && group.rules.autoscaling.is_some() {
        text += &format!(
            "it follows its load again after `swell component scale {} --replicas auto`\n",
            args.component
        );
    }
    Ok(CommandOutput::new(text, group))
}
