//! What a deployment says about the snapshots of a release's state.

use groundswell_release::definition::{Definition, Hook};
use groundswell_units::formatting::{count, span};

/// Returns lines for the overview, or nothing for a release without state.
pub(super) fn describe(definition: &Definition, members: usize) -> String {
    let Some(state) = &definition.state else { return String::new() };
    let Some(interval) = definition.snapshot_interval() else {
        return "backup  only at updates and by hand\n".to_owned();
    };

    let every = span(u64::try_from(interval.as_millis()).unwrap_or(u64::MAX));
    let hook = if definition.hooks.commands.contains_key(&Hook::Backup) { " after its hook" } else { "" };
    let copies = match state.copies {
        0 => "not copied".to_owned(),
        _ if members == 1 => "no other machine is there to keep a copy".to_owned(),
        copies => format!("copied to up to {}", count(copies, "other machine")),
    };
    let mut text = format!("backup  every {every}, frozen for a moment{hook}; {copies}\n");
    for path in definition.project_state() {
        text += &format!("        with {}\n", path.display());
    }
    for path in &state.exclude {
        text += &format!("        without {}\n", path.display());
    }
    if let Some(terms) = definition.failover() {
        text += &format!(
            "standby on up to {}; one takes over after {} of silence, and loses at most {} of writes\n",
            count(terms.standbys as u64, "other machine"),
            span(terms.after.0),
            span(terms.lose_at_most.0)
        );
        text += "        standbys can read the data, and a partition can stop the service\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schedule_and_what_it_lacks_are_shown() {
        let shown = |text: &str| describe(&Definition::parse(text).unwrap().for_new_release(), 3);
        assert_eq!(shown("run = 's'"), "");
        assert!(shown("run = 's'\n[state]").starts_with("backup  every 5 min"));
        assert!(shown("state.exclude = ['photos']").ends_with("without photos\n"));
        assert!(shown("state.every = '0s'").contains("only at updates"));
    }
}
