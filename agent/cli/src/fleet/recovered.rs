//! The output that `swell fleet replace` and `restore` share.

use groundswell_operations::recovery::{Lost, Newcomer, Recovered, Succession};
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::literal;
use serde_json::{Value, json};

use crate::saving;

pub(super) fn to_json(succession: &Succession) -> Value {
    let names = |members: &[Lost]| members.iter().map(|lost| lost.named.clone()).collect::<Vec<_>>();
    let pair = |(lost, new): &(Lost, Newcomer)| {
        let state: Vec<_> = lost.state.iter().map(|found| &found.copy.head).collect();
        json!({ "old": lost.named, "new": new.named, "state": state })
    };
    let replaced: Vec<_> = succession.replaced.iter().map(pair).collect();
    let admitted: Vec<_> = succession.admitted.iter().map(|new| &new.named).collect();
    json!({
        "replaced": replaced,
        "admitted": admitted,
        "retired": names(&succession.retired),
        "kept": names(&succession.kept),
    })
}

/// Adds what has come of it to the `text` that says what was done.
pub(super) fn output(
    mut text: String,
    succession: &Succession,
    recovered: &Recovered,
    screen: Screen,
) -> CommandOutput {
    let Recovered { notes, gaps, unserved, saved, ready, again, is_success } = recovered;
    text.extend(notes.iter().map(|note| format!("note: {}\n", literal(note))));
    text.extend(gaps.iter().map(|gap| screen.bad(&format!("missing: {}\n", literal(gap)))));
    text += &saving::describe(saved, screen);
    if !gaps.is_empty() {
        text += &format!("incomplete: {ready}; see to what is missing, and {again}\n");
    } else if saved.is_complete() {
        text += &format!("done: {ready}\n");
    } else {
        text += &format!("incomplete: {ready}\n");
    }

    let mut report = to_json(succession);
    saving::add_to(saved, &mut report);
    report["unserved"] = json!(unserved);
    report["gaps"] = json!(gaps);
    report["notes"] = json!(Vec::from_iter(notes.iter().chain(gaps)));
    CommandOutput::new(text, &report).with_success(*is_success)
}
