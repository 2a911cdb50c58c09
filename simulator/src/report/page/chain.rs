//! The causal chain of a failure, as a list that reads from top to bottom.

use groundswell_units::formatting;
use maud::{Html, html};

use crate::report::trace::{Action, CausalLink, Causation, Chain};

pub(super) fn draw(chain: &Chain) -> Html {
    if chain.failure {
        return html! { h3 { (chain.title) } (list(chain)) };
    }
    html! { details { summary { (chain.title) } (list(chain)) } }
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

fn list(chain: &Chain) -> Html {
    if chain.links.is_empty() {
        return html! { p.empty { "No earlier events were recorded." } };
    }
    let links = folded(&chain.links);
    html! {
        @if chain.truncated { p.empty { "Earlier events are omitted." } }
        ol.chain {
            @for (index, (link, sent)) in links.iter().enumerate() {
                (item(link, sent.as_deref(), index + 1 == links.len()))
            }
        }
    }
}

fn item(link: &CausalLink, sent: Option<&str>, is_last: bool) -> Html {
    let (class, cause) = match link.causation {
        Causation::Beginning => ("start", String::new()),
        Causation::Message(micros) => ("message", format!("↘ {} later", formatting::micros(micros))),
        Causation::SameNode(micros) => ("memory", format!("↓ {} later", formatting::micros(micros))),
    };
    html! {
        li.(class).last[is_last] {
            span.way { (cause) }
            span.at { (link.at.to_string().trim()) " s" }
            span.who { (link.node.map_or("the world".to_owned(), |node| format!("machine {node}"))) }
            span.what {
                span.heard { (link.trigger) }
                @for action in &link.actions { span.deed { (action.to_string()) } }
                @if let Some(sent) = sent { span.deed { (sent) } }
            }
        }
    }
}
