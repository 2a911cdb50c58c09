//! What `swell status` and `swell component list` say about a component, below their tables.

use std::fmt::Write;

use groundswell_api::components::{ComponentState, ComponentView};
use groundswell_release::definition::Port;
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::literal;

pub(crate) fn ports(ports: &[Port]) -> String {
    ports.iter().map(|port| format!("{}={}", port.name, port.address)).collect::<Vec<_>>().join(", ")
}

/// Returns lines on why a component does not simply run, and on its share of traffic.
pub(crate) fn notes(view: &ComponentView, screen: Screen) -> String {
    notes_under(view.component.as_str(), view, screen)
}

/// Returns the [`notes`] under a name that may say more, as `web (staging)` does.
pub(crate) fn notes_under(name: &str, view: &ComponentView, screen: Screen) -> String {
    let note = view.note.as_ref().map(|note| format!("{name}: {}", literal(note)));
    let mut text = match (view.state, note) {
        (ComponentState::Stopped, Some(note)) => format!("stopped {}\n", screen.warn(&note)),
        (ComponentState::Failed, Some(note)) => format!("failed  {}\n", screen.bad(&note)),
        (ComponentState::Waiting, Some(note)) => format!("waits   {}\n", screen.warn(&note)),
        (_, Some(note)) => format!("note    {}\n", screen.warn(&note)),
        (_, None) => String::new(),
    };
    for line in &view.model {
        let _ = writeln!(text, "model   {name}: {}", literal(line));
    }
    if let Some(share) = view.share {
        let _ = write!(text, "traffic {name}: the new version gets {share} % of new connections");
        if !view.preview_ports.is_empty() {
            let _ = write!(text, ", and all on {}", ports(&view.preview_ports));
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_and_failures_are_noted() {
        let mut view: ComponentView = serde_json::from_value(serde_json::json!({
            "component": "web", "state": "running", "share": 5, "ports": [], "instances": [],
            "preview_ports": [{"name": "http", "address": "127.0.0.1:4000", "opened_by": "agent"}],
        }))
        .unwrap();
        assert_eq!(
            notes(&view, Screen::new(true)),
            "traffic web: the new version gets 5 % of new connections, and all on http=127.0.0.1:4000\n"
        );
        view.state = ComponentState::Failed;
        view.share = None;
        view.note = Some("it ended".to_owned());
        assert_eq!(notes(&view, Screen::new(true)), "failed  web: it ended\n");
    }
}
