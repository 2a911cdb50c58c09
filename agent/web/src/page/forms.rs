//! The pages that do not change by themselves: signing in, confirming a command, and errors.

use groundswell_explain::Severity;
use groundswell_explain::describe::describe_instruction;
use groundswell_explain::health::effects::Effects;
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_release::problem::Problem;
use maud::{Html, html};

use super::Address;
use super::parts::{capitalise, document, notice, sentence};
use crate::operations::{Outcome, Preview};
use crate::signing::{Order, Proposal};

/// How long a reason may be. With the longest name before it, it fits a command's 256 bytes in most scripts.
const NOTE_MAX: usize = 160;

fn small_page(title: &str, content: &Html) -> String {
    document(
        title,
        &html! { header { span.brand { "Groundswell" } } main.narrow { h1 { (title) } (content) } },
    )
}

pub(crate) fn problem(problem: &Problem) -> String {
    let content = html! {
        (notice(Severity::Bad, &capitalise(&problem.why)))
        p { (sentence(&capitalise(&problem.todo))) "." }
        p { a href="./" { "Back to the overview" } }
    };
    small_page(&capitalise(&problem.what), &content)
}

/// Asks for a token. `then` is the page to go to afterwards.
pub(crate) fn login(why: Option<&str>, then: &str, takes_tokens: bool) -> String {
    let content = html! {
        @if let Some(why) = why { div role="alert" { (notice(Severity::Bad, why)) } }
        @if takes_tokens {
            form method="post" action="login" {
                label for="token" { "Token" }
                input #token name="token" type="password" autocomplete="current-password" required autofocus;
                input type="hidden" name="then" value=(then);
                button { "Sign in" }
            }
            p.soft { "It is in the link that " code { "swell web" } " prints, or in " code { "web.token" } " in the agent's data directory, or it comes from whoever runs this fleet." }
            @if why.is_none() { script src="login.js" {} }
        } @else {
            p { "This page needs a client certificate, and your browser has shown none." }
        }
    };
    small_page("Sign in", &content)
}

/// Shows a rollout's command before it is signed. `signature` is how its note begins.
pub(crate) fn confirmation(proposal: &Proposal, signature: &str) -> String {
    let label = proposal.order.label();
    let content = html! {
        @for effect in &proposal.effects {
            p { (sentence(&capitalise(effect))) @if !effect.ends_with(['.', '?']) { "." } }
        }
        h2 { "What you sign" }
        dl.signed {
            @for instruction in &proposal.instructions { dt { "Command" } dd { (describe_instruction(*instruction)) } }
            @for target in &proposal.targets {
                dt { "Release" }
                dd {
                    (target.rollout.component.as_str()) " " (target.rollout.version) br;
                    code { (target.rollout.rollout.to_string()) }
                    @match &target.vouched {
                        Some(vouched) => (notice(Severity::Good, &format!("Verified against your own fleet bundle: {vouched}."))),
                        None => (notice(Severity::Warn, "Not verified: this comes from the agent alone. Name your \
                            bundle with `swell web --dir DIR`.")),
                    }
                }
            }
            dt { "Fleet" } dd { (proposal.targets[0].bundle.newest_policy().name) ", under policy " (proposal.policy) }
            dt { "With the keys" } dd { @for key in &proposal.keys { code { (key.short()) } " " } }
        }
        form method="post" action="sign" {
            label for="note" { "Your reason, if you like. The history records it after “" (signature) "”." }
            input #note name="note" type="text" maxlength=(NOTE_MAX) autocomplete="off";
            input type="hidden" name="ticket" value=(proposal.ticket);
            button #sign.danger[proposal.order == Order::Abort] { "Sign and " (label.to_lowercase()) }
            a href={ "rollout?id=" (proposal.rollout.to_string()) } { "Cancel" }
        }
    };
    small_page(&format!("{label} {}?", proposal.name), &content)
}

/// Links to the page of what an operation is about.
fn subject_href(operation: &Operation) -> String {
    match (operation.component.as_str(), operation.machines.as_str()) {
        ("", "" | "all") => "./".to_owned(),
        ("", machine) => Address::named(machine).href("machine"),
        (component, _) => Address::named(component).href("component"),
    }
}

fn value_form(operation: &Operation, label: &str, button: &str) -> Html {
    let Operation { verb, component, machines, environment, value } = operation;
    html! {
        form action="operate" {
            input type="hidden" name="verb" value=(format!("{verb:?}").to_lowercase());
            @for (name, value) in [("component", component), ("machines", machines), ("environment", environment)] {
                input type="hidden" name=(name) value=(value);
            }
            label for="value" { (label) }
            input #value name="value" value=(value) required autocomplete="off" autocapitalize="none";
            button #next { (button) }
        }
    }
}

/// Asks for the number of a scale.
pub(crate) fn number(operation: &Operation) -> String {
    let what = if operation.machines.is_empty() { "replicas" } else { "instances" };
    let form = value_form(operation, &format!("The number of {what}, or “auto”"), "Show what would happen");
    small_page(&operation.label(), &html! { (form) p { a href=(subject_href(operation)) { "Cancel" } } })
}

/// Shows an operation before it is performed. `signature` is how its note begins.
pub(crate) fn preview(asked: &Operation, preview: &Preview, ticket: &str, signature: &str) -> String {
    let Preview { operation, effects, details } = preview;
    let content = html! {
        (effect_lines(effects))
        @if !details.is_empty() { details { summary { "What you sign" } pre tabindex="0" { (details) } } }
        p.soft { "The same as " code { (operation.command_line()) } }
        form method="post" action="operate" {
            label for="note" { "Your reason, if you like. The history records it after “" (signature) "”." }
            input #note name="note" type="text" maxlength=(NOTE_MAX) autocomplete="off";
            input type="hidden" name="ticket" value=(ticket);
            button #sign.danger[effects.has_downtime] { "Sign and do it" }
            a href=(subject_href(operation)) { "Cancel" }
        }
        @match asked.verb {
            Verb::Rollback => (value_form(asked, "Or roll back to this version", "Show what would happen")),
            Verb::Silence => (value_form(asked, "Or for this long, such as 30m or 2d", "Show what would happen")),
            _ => {}
        }
    };
    small_page(&format!("{}?", asked.label()), &content)
}

fn effect_lines(effects: &Effects) -> Html {
    html! {
        @for (index, line) in effects.lines.iter().enumerate() {
            @if effects.warns_of_downtime(index) {
                (notice(Severity::Warn, &format!("{}.", capitalise(line))))
            } @else if index == 0 {
                // The first begins with a name.
                p { (sentence(line)) "." }
            } @else {
                p { (sentence(&capitalise(line))) "." }
            }
        }
    }
}

pub(crate) fn outcome(operation: &Operation, outcome: &Outcome) -> String {
    let subject = if operation.component.is_empty() { &operation.machines } else { &operation.component };
    let (severity, verdict) = match outcome.has_succeeded {
        Some(true) if operation.verb == Verb::Rollback => {
            (Severity::Good, "The rollback has begun. The overview follows it.")
        }
        Some(true) => (Severity::Good, "Done."),
        Some(false) => (Severity::Bad, "It has failed."),
        None => (
            Severity::Plain,
            "It is still running, for as long as `swell web` runs. The history will show how it ends.",
        ),
    };
    let content = html! {
        div role="status" { (notice(severity, verdict)) }
        pre tabindex="0" { (outcome.text) }
        p.actions {
            a.button #back href="./" { "To the overview" }
            a href=(subject_href(operation)) { "To the page of " (subject) }
        }
    };
    small_page(&operation.label(), &content)
}
