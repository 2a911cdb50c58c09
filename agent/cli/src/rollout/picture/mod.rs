//! Draws a rollout's measurements as a self-contained SVG: for each rule, machines with the release and without.

mod chart;
#[cfg(test)]
mod tests;

use groundswell_chart::canvas::Canvas;
use groundswell_chart::picture::{INNER, MARGIN};
use groundswell_chart::text::wrap;
use groundswell_explain::describe::{CONCERN_SERIOUS, describe_ending, describe_hold, rule_concern};
use groundswell_explain::rules::state;
use groundswell_explain::stops;
use groundswell_protocol::measure::Action;
use groundswell_protocol::measure::panel::{RuleSummary, Summary};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_release::joining::admitted::Admitted;
use groundswell_units::formatting::count;
use groundswell_units::formatting::literal;

use super::rules::NOT_COUNTED_HERE;

/// Orange and blue stay distinct with colour blindness.
const STYLE: &str = "\
    .canary{fill:#d9730d}.control{fill:#3f7cc0}circle{fill-opacity:.8}\
    .canary-line{stroke:#d9730d;stroke-width:2.2}.control-line{stroke:#3f7cc0;stroke-width:1.6}\
    .limit{stroke:#c62f3e;stroke-width:1.2;stroke-dasharray:6 4}.alarm{fill:#c62f3e}\
    .wave{stroke:#8d99a6;stroke-dasharray:2 3}.median{stroke:#1d2329;stroke-width:1.5}\
    @media (prefers-color-scheme: dark){.canary{fill:#f2a03d}.canary-line{stroke:#f2a03d}\
    .control{fill:#6aa5e8}.control-line{stroke:#6aa5e8}.limit{stroke:#f0707c}.alarm{fill:#f0707c}\
    .median{stroke:#e6eaee}}";

/// A kind of text.
#[derive(Clone, Copy)]
struct Face {
    /// The font's size; more for a bold one, which is wider.
    size: u32,
    lines_max: usize,
}

const TITLE: Face = Face { size: 25, lines_max: 2 };
const HEADING: Face = Face { size: 17, lines_max: 2 };
const PROSE: Face = Face { size: 13, lines_max: 4 };

pub(super) fn draw(rollout: &RolloutStatus, summary: &Summary, names: &Admitted) -> String {
    let name = literal(&format!("{} {}", rollout.component, rollout.version));
    let mut canvas = Canvas::default();
    heading(&mut canvas, &name, rollout, summary);
    let (mut charted, listed): (Vec<_>, Vec<_>) = summary.rules.iter().partition(|rule| deserves_chart(rule));
    charted.sort_by_key(|rule| std::cmp::Reverse(rule_concern(rule)));

    if !charted.is_empty() {
        legend(&mut canvas);
    }
    for rule in charted {
        canvas.divide();
        let class = if rule_concern(rule) >= CONCERN_SERIOUS { "section alarm" } else { "section" };
        paragraph(&mut canvas, class, HEADING, &title(rule));
        paragraph(&mut canvas, "", PROSE, &format!("{rule}."));
        chart::draw(&mut canvas, rule, rollout, summary.now_ms, names);
    }

    if !listed.is_empty() {
        canvas.divide();
        paragraph(&mut canvas, "section", HEADING, "Other rules");
    }
    for rule in listed {
        let state = if summary.is_counted_here { format!(" · {}", state(rule)) } else { String::new() };
        paragraph(&mut canvas, "faint", PROSE, &format!("{}{state}", title(rule)));
    }
    canvas.into_picture(&format!("Machines with and without {name}"), STYLE)
}

fn deserves_chart(summary: &RuleSummary) -> bool {
    // The usual warnings would make the picture twice as long.
    let is_quiet = summary.rule.optional && summary.rule.then == Action::Warn && rule_concern(summary) == 0;
    let has_values = chart::values(summary).next().is_some();
    has_values && !is_quiet
}

fn title(summary: &RuleSummary) -> String {
    format!("{}: {}", summary.rule.then, summary.rule)
}

fn heading(canvas: &mut Canvas, name: &str, rollout: &RolloutStatus, summary: &Summary) {
    canvas.down(46);
    paragraph(canvas, "title", TITLE, name);
    let state = match (rollout.ending, stops::reason(rollout)) {
        (Some(ending), Some(why)) => format!("{}: {why}", describe_ending(ending)),
        (Some(ending), None) => describe_ending(ending).to_owned(),
        (None, _) => describe_hold(rollout.hold).to_owned(),
    };
    let open = rollout.open.min(rollout.members);
    let members = count(rollout.members, "machine");
    paragraph(canvas, "", PROSE, &format!("{open} of {members} open · {state}"));
    if let Some(budget) = summary.budget {
        paragraph(canvas, if budget.is_used_up() { "alarm" } else { "" }, PROSE, &budget.to_string());
    }
    if !summary.is_counted_here {
        paragraph(canvas, "faint", PROSE, NOT_COUNTED_HERE);
    }
}

fn legend(canvas: &mut Canvas) {
    canvas.down(8);
    for (x, class, label) in [
        (0, "canary-line", "canaries: with the release"),
        (230, "control-line", "controls: without it"),
        (415, "limit", "limit or tolerance"),
    ] {
        let left = f64::from(MARGIN + x);
        canvas.line(class, (left, -4.0), (left + 22.0, -4.0));
        canvas.text(MARGIN + x + 30, "faint", label);
    }
    canvas.text_end(MARGIN + INNER, "faint", "a line is the median, a dot one machine");
}

/// Writes from the cursor on, and leaves it on the next line.
fn paragraph(canvas: &mut Canvas, class: &str, face: Face, text: &str) {
    for line in wrap(&literal(text), f64::from(INNER) / f64::from(face.size), face.lines_max) {
        canvas.text(MARGIN, class, &line);
        canvas.down(face.size + 5);
    }
}
