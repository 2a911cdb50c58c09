//! Lines of output that several verbs of `swell fleet` print.

use std::fmt::Write;

use groundswell_operations::context::Context;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::scope::NamedKey;
use groundswell_release::holders::describe_scope;

pub(super) fn render_lines(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

pub(super) fn render_notes(notes: &[String]) -> String {
    notes.iter().map(|note| format!("note: {note}\n")).collect()
}

/// Returns the last line of a command that changes the fleet's documents, which says who has them now.
pub(super) fn render_handover(is_handed_over: bool, context: &Context) -> String {
    if is_handed_over {
        return "the agent has it and distributes it\n".to_owned();
    }
    let agent = if matches!(context.remembered_agent(), Ok(Some(_))) { "" } else { " --agent AGENT" };
    format!(
        "only {} has it, and no agent: send it with `swell fleet sync{}{agent}`\n",
        context.directory.bundle_path().display(),
        context.directory_option()
    )
}

/// Lists these keys with their limits.
pub(super) fn render_named_keys(named_keys: &[NamedKey]) -> String {
    let mut text = String::new();
    for NamedKey { key, name, limit } in named_keys {
        let Some(scope) = limit.as_ref().map(|limit| &limit.scope) else {
            let _ = writeln!(text, "key     {name} {}: not limited", key.short());
            continue;
        };
        let _ = writeln!(text, "key     {name} {}: only {}", key.short(), describe_scope(scope));
        if !scope.components.is_empty() {
            let components: Vec<&str> = scope.components.iter().map(ComponentName::as_str).collect();
            let _ = writeln!(text, "          with {}", components.join(", "));
        }
        let hosts = if scope.hosts.is_empty() { "none".to_owned() } else { scope.hosts.join(", ") };
        let _ = writeln!(text, "          hosts: {hosts}");
    }
    text
}
