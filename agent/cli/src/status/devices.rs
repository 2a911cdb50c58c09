//! The lines of `swell status` about devices, imports, and programs that are busy.

use groundswell_api::messages::AgentStatus;
use groundswell_explain::Wording;
use groundswell_explain::devices::{describe_check_ins, summary};
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::literal;

pub(super) fn lines(agent: &AgentStatus, wording: &Wording, most: usize, screen: Screen) -> String {
    let mut lines = Vec::new();
    if let Some(check_in) = &agent.node.check_in {
        let own = describe_check_ins(check_in, wording);
        lines.push(format!("device  {}", own.schedule));
        lines.push(format!("link    {}", own.line));
    }
    for (index, line) in summary(&agent.node, wording).iter().enumerate() {
        let text = literal(&line.text);
        if line.is_warning {
            lines.push(format!("devices {}", screen.warn(&text)));
        } else if index <= most {
            lines.push(format!("devices {text}"));
        }
    }

    if let Some(program) = &agent.membership.busy {
        lines.push(format!("busy    {}: switches are postponed", literal(program)));
    }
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
