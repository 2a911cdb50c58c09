//! The lines of `swell status` about devices, imports, and programs that are busy.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::devices::{own_lines, summary};
use groundswell_terminal::screen::{Screen, literal};

pub(super) fn lines(agent: &AgentStatus, wording: &Wording, most: usize, screen: Screen) -> String {
    let mut lines = Vec::new();
    if let Some([check_in, line]) = agent.node.check_in.as_ref().map(|own| own_lines(own, wording)) {
        lines.extend([format!("device  {check_in}"), format!("line    {line}")]);
    }
    let summary = summary(&agent.node, wording).into_iter().enumerate();
    for (_, (line, is_warning)) in summary.filter(|(index, (_, is_warning))| *index <= most || *is_warning) {
        lines.push(format!(
            "devices {}",
            if is_warning { screen.warn(&literal(&line)) } else { literal(&line) }
        ));
    }
    lines.extend(
        agent.membership.busy.iter().map(|by| format!("busy    {}: switches are put off", literal(by))),
    );
    for import in &agent.membership.imports {
        let outcome = match &import.outcome {
            None => "being read".to_owned(),
            Some(Ok(what)) => literal(what),
            Some(Err(why)) => screen.warn(&literal(why)),
        };
        lines.push(format!("import  {}: {outcome}", literal(&import.file)));
    }
    lines.into_iter().map(|line| line + "\n").collect()
}
