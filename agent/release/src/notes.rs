//! Takes values out of the notes that `swell env` and `swell config set` of 0.4.0 and earlier have signed.
//!
//! Those notes are a stored format, and the values in them may be passwords. A signed note cannot change, so the values
//! are left out wherever it is read for people. Today's commands put no value into a note.

use groundswell_protocol::trust::names::{ComponentName, VARIABLES_SUFFIX};

/// This stands for the value of a variable that is no secret.
pub const PLAIN: &str = "(plain)";

/// Returns the note for a change of one key in a file of settings.
pub fn of_setting(file: &str, key: &str) -> String {
    format!("{file}: {key} is set")
}

/// Returns the note of one of the component's releases, as it may be shown and sent.
pub fn without_values(component: &ComponentName, note: &str) -> String {
    if component.as_str().ends_with(VARIABLES_SUFFIX) && note.contains(" = \"") {
        return without_variables(note);
    }
    match decode_setting(note) {
        Some((file, key)) => of_setting(file, key),
        None => note.to_owned(),
    }
}

/// Rewrites `A = "value"; B = (secret); C is removed`, which may be cut off anywhere.
fn without_variables(note: &str) -> String {
    let mut shown = String::new();
    let mut rest = note;
    while let Some((before, value)) = rest.split_once(" = \"") {
        shown += &format!("{before} = {PLAIN}");
        rest = after_closing_quote(value);
    }
    shown + rest
}

fn after_closing_quote(text: &str) -> &str {
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '"' => break,
            '\\' => {
                letters.next();
            }
            _ => {}
        }
    }
    letters.as_str()
}

/// Returns the file and the key of `app.toml: db.url: "before" → "after"`, which may be cut off before its arrow.
fn decode_setting(note: &str) -> Option<(&str, &str)> {
    let (file, rest) = note.split_once(": ")?;
    let (key, values) = rest.split_once(": ")?;
    let has_values = values.contains(" →") || values.starts_with(['"', '[', '{']);
    if !has_values || !file.contains('.') {
        return None;
    }
    Some((file, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(component: &str, note: &str) -> String {
        without_values(&ComponentName::new(component).unwrap(), note)
    }

    #[test]
    fn no_part_of_a_variables_value_is_left_wherever_the_note_was_cut_off() {
        let note = format!("A = {:?}; B = (secret); C is removed; D = {:?}", "ü\"; X = \"ü\\", "ü");
        assert_eq!(shown("web.variables", &note), "A = (plain); B = (secret); C is removed; D = (plain)");
        for (end, _) in note.char_indices() {
            let cut = shown("web.variables", &note[..end]);
            assert!(!cut.contains(['ü', 'X']), "{cut}");
        }
    }

    #[test]
    fn the_values_of_a_setting_are_left_out() {
        for values in ["\"old\" → \"new\"", "not set → \"new\"", "10 → 20", "\"cut o"] {
            assert_eq!(shown("app", &format!("app.toml: db.url: {values}")), "app.toml: db.url is set");
        }
    }

    #[test]
    fn other_notes_stay() {
        for note in
            ["make a = \"b\"", "deps: serde: 1 → 2", "main.rs: fix: typo", "rollback to sequence 3: slow"]
        {
            assert_eq!(shown("web", note), note);
        }
    }
}
