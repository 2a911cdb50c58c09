//! The pages that do not change by themselves: signing in, confirming a command, and errors.

use groundswell_explain::describe::describe_instruction;
use groundswell_release::problem::Problem;
use maud::{Markup, html};

use super::parts::{Tone, document, notice, sentence};
use crate::signing::{Order, Proposal};

/// With the longest name before it, it fits a command's 256 bytes in most scripts.
const NOTE_MAX: usize = 160;

fn small_page(title: &str, content: &Markup) -> String {
    document(
        title,
        &html! { header { span.brand { "Groundswell" } } main.narrow { h1 { (title) } (content) } },
    )
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

pub(crate) fn problem(problem: &Problem) -> String {
    let content = html! {
        (notice(Tone::Bad, &capital(&problem.why)))
        p { (sentence(&capital(&problem.todo))) "." }
        p { a href="./" { "Back to the overview" } }
    };
    small_page(&capital(&problem.what), &content)
}

/// `then` is the page to go to afterwards.
pub(crate) fn login(why: Option<&str>, then: &str, takes_tokens: bool) -> String {
    let content = html! {
        @if let Some(why) = why { div role="alert" { (notice(Tone::Bad, why)) } }
        @if takes_tokens {
            form method="post" action="login" {
                label for="token" { "Token" }
                input #token name="token" type="password" autocomplete="current-password" required autofocus;
                input type="hidden" name="then" value=(then);
                button { "Sign in" }
            }
            p.soft { "It is in the link that " code { "swell web" } " prints, or comes from whoever runs this fleet." }
        } @else {
            p { "This page needs a client certificate, and your browser has shown none." }
        }
    };
    small_page("Sign in", &content)
}

/// `signature` is how the note begins.
pub(crate) fn confirmation(proposal: &Proposal, signature: &str) -> String {
    let label = proposal.order.label();
    let content = html! {
        @for effect in &proposal.effects { p { (sentence(&capital(effect))) @if !effect.ends_with(['.', '?']) { "." } } }
        h2 { "What you sign" }
        dl.signed {
            @for instruction in &proposal.instructions { dt { "Command" } dd { (describe_instruction(*instruction)) } }
            @for target in &proposal.targets {
                dt { "Release" }
                dd {
                    (target.rollout.component.as_str()) " " (target.rollout.version) br; code { (target.rollout.rollout.to_string()) }
                    @match &target.vouched {
                        Some(vouched) => (notice(Tone::Good, &format!("Verified against your own fleet bundle: {vouched}."))),
                        None => (notice(Tone::Warn, "Not verified: this is the agent's word alone. Name your bundle with `swell web --dir DIR`.")),
                    }
                }
            }
            dt { "Fleet" } dd { (proposal.targets[0].bundle.newest_policy().name) ", under policy " (proposal.policy) }
            dt { "With the keys" } dd { @for key in &proposal.keys { code { (key.short()) } " " } }
        }
        form method="post" action="sign" {
            label for="note" { "Note, recorded after “" (signature) "”" }
            input #note name="note" type="text" maxlength=(NOTE_MAX) autocomplete="off";
            input type="hidden" name="ticket" value=(proposal.ticket);
            button #sign.danger[proposal.order == Order::Abort] { "Sign and " (label.to_lowercase()) }
            a href={ "rollout?id=" (proposal.rollout.to_string()) } { "Cancel" }
        }
    };
    small_page(&format!("{label} {}?", proposal.name), &content)
}
