//! Which values of a `.env` file all its readers take alike.
//!
//! | reader | in single quotes | in double quotes |
//! |---|---|---|
//! | a shell, systemd | all is literal | `\` escapes `"`, `\`, `$` and a backtick; a shell expands the last two |
//! | Node, and its dotenv | all is literal | only `\n` is an escape, so the `\` of any other stays |
//! | python-dotenv | `\\` and `\'` are escapes, `${NAME}` is expanded | the same and C's escapes; the `\` of `\$` stays |

/// Whether every reader takes `text` literally between these quotes, or without any.
pub(super) fn is_literal(text: &str, quote: Option<char>) -> bool {
    match quote {
        None => text.chars().all(|letter| letter.is_alphanumeric() || "_-+./:@,=%".contains(letter)),
        Some('"') => !text.contains(['"', '\\', '$', '`', '\r']),
        Some(_) => {
            !(text.contains(['\'', '\r'])
                || text.contains("\\\\")
                || text.ends_with('\\')
                || has_variable(text))
        }
    }
}

/// Returns whether `text` has `${NAME}` or `${NAME:-default}`.
fn has_variable(text: &str) -> bool {
    text.split("${").skip(1).any(|rest| {
        let after_name = rest.trim_start_matches(|letter| !matches!(letter, '}' | ':'));
        after_name.starts_with('}') || after_name.starts_with(":-")
    })
}

/// Explains that no spelling of this key's value suits all readers. It quotes nothing, since the value may be a
/// secret.
pub(crate) fn describe_dispute(key: &str) -> String {
    format!(
        "no quoting of {key} is read alike by all programs, so it is written for a shell and systemd, and Node or \
         python-dotenv would get another value: avoid ${{NAME}}, doubled or final backslashes, and ' together with any of \
         \" $ ` \\"
    )
}
