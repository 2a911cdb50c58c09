//! The causal chain of a failure, as a list that reads from top to bottom.

use std::fmt::Write as _;

use groundswell_units::formatting;

use super::html::Escaped;
use crate::report::trace::{Action, CausalLink, Causation, Chain};

pub(super) fn draw(out: &mut String, chain: &Chain) {
    if chain.failure {
        let _ = write!(out, "<h3>{}</h3>", Escaped(&chain.title));
        return list(out, chain);
    }
    let _ = write!(out, "<details><summary>{}</summary>", Escaped(&chain.title));
    list(out, chain);
    out.push_str("</details>");
}

/// Merges signing a fact and sending it once durable into a single link.
fn folded(links: &[CausalLink]) -> Vec<(CausalLink, Option<String>)> {
    let mut folded: Vec<(CausalLink, Option<String>)> = Vec::new();
    for link in links {
        let only_sends = link.actions.iter().all(|action| matches!(action, Action::Sends(_)));
        match (link.causation, folded.last_mut()) {
            (Causation::SameNode(micros), Some((before, sent @ None)))
                if only_sends && before.actions.iter().any(|action| matches!(action, Action::Signs(_))) =>
            {
                *sent = Some(format!("sends it {} later, once it is durable", formatting::micros(micros)));
            }
            _ => folded.push((link.clone(), None)),
        }
    }
    folded
}

fn list(out: &mut String, chain: &Chain) {
    if chain.links.is_empty() {
        out.push_str("<p class=\"empty\">No earlier events were recorded.</p>");
        return;
    }
    if chain.truncated {
        out.push_str("<p class=\"empty\">Earlier events are omitted.</p>");
    }
    out.push_str("<ol class=\"chain\">");
    let links = folded(&chain.links);
    for (index, (link, sent)) in links.iter().enumerate() {
        let (class, cause) = match link.causation {
            Causation::Beginning => ("start", String::new()),
            Causation::Message(micros) => ("message", format!("↘ {} later", formatting::micros(micros))),
            Causation::SameNode(micros) => ("memory", format!("↓ {} later", formatting::micros(micros))),
        };
        let last = if index + 1 == links.len() { " last" } else { "" };
        let who = link.node.map_or("the world".to_owned(), |node| format!("machine {node}"));
        let _ = write!(
            out,
            "<li class=\"{class}{last}\"><span class=\"way\">{cause}</span><span class=\"at\">{} s</span><span class=\"who\">{who}</span><span class=\"what\"><span class=\"heard\">{}</span>",
            link.at.to_string().trim(),
            Escaped(&link.trigger)
        );
        for action in link.actions.iter().map(ToString::to_string).chain(sent.clone()) {
            let _ = write!(out, "<span class=\"deed\">{}</span>", Escaped(&action));
        }
        out.push_str("</span></li>");
    }
    out.push_str("</ol>");
}
