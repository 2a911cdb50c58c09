//! The lines of `swell status` on transfers: build methods, limits, site traffic, offences and egress budgets.

use std::fmt::Write;

use groundswell_api::messages::{FetchMethod, SwarmView};
use groundswell_api::network::Caps;
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::{bytes, count, thousandths};

/// How many `built` lines are shown. `--json` has all.
const CHOICES_SHOWN: usize = 3;

pub(super) fn warnings(swarm: &SwarmView, screen: Screen) -> String {
    let mut text = String::new();
    for notice in &swarm.notices {
        let _ = writeln!(text, "network {}", screen.warn(&format!("{}: {}", notice.what, notice.todo)));
    }
    if !swarm.offences.is_empty() {
        let kinds: Vec<String> =
            swarm.offences.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        let _ =
            writeln!(text, "refused {}", screen.warn(&format!("offences by peers: {}", kinds.join(", "))));
    }
    text
}

/// Returns the lines that only `--all` shows.
pub(super) fn numbers(swarm: &SwarmView, screen: Screen) -> String {
    [build_lines(swarm, screen), limit_lines(swarm, screen), traffic_lines(swarm, screen)].concat()
}

/// Says how the latest releases were put together here.
fn build_lines(swarm: &SwarmView, screen: Screen) -> String {
    let mut text = String::new();
    for choice in swarm.choices.iter().rev().take(CHOICES_SHOWN) {
        let method = if choice.method == FetchMethod::Delta { "a delta" } else { "chunks" };
        let _ = writeln!(text, "built   {} from {method}: {}", choice.component, choice.why);
    }
    let more = swarm.choices.len().saturating_sub(CHOICES_SHOWN);
    if more > 0 {
        let _ = writeln!(text, "built   {}", screen.faint(&format!("and {more} more: --json shows them")));
    }
    text
}

fn limit_lines(swarm: &SwarmView, screen: Screen) -> String {
    let mut text = String::new();
    if swarm.caps != Caps::default() {
        let _ = writeln!(text, "caps    {}", swarm.caps.describe());
    }
    if let Some(courtesy) = &swarm.courtesy {
        let others = if courtesy.others_send { "other programs send" } else { "no other program sends" };
        let left = match courtesy.bytes_per_second {
            Some(rate) => format!("{} a second left for transfers", bytes(rate)),
            None => screen
                .warn("the uplink is unknown, so transfers do not yield: name it with transfer.interface"),
        };
        let _ = writeln!(text, "yields  {others}   {left}");
    }
    text
}

fn traffic_lines(swarm: &SwarmView, screen: Screen) -> String {
    let mut text = String::new();
    let site = &swarm.site;
    if !site.zone.is_empty() && site.inside_bytes + site.outside_bytes > 0 {
        let _ = writeln!(
            text,
            "site    {}, {} there   received {} from inside, {} from outside",
            site.zone,
            count(site.members, "other member"),
            bytes(site.inside_bytes),
            bytes(site.outside_bytes)
        );
    }
    for budget in &swarm.egress {
        let copies = budget.copies_permille();
        let permille = budget.permille;
        let left = match budget.beyond_bytes {
            0 => format!("{} left", bytes(budget.left_bytes)),
            beyond => screen
                .warn(&format!("{} beyond it, because nobody else could be asked for them", bytes(beyond))),
        };
        let _ = writeln!(
            text,
            "egress  {}   sent {} of {}, {} copies   budget {}x, {left}",
            budget.release.short(),
            bytes(budget.sent_bytes),
            bytes(budget.payload_bytes),
            thousandths(copies),
            thousandths(permille),
        );
    }
    text
}
