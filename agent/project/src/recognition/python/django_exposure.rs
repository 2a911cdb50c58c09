//! Finds the Django settings that are unsafe on a public site: debug mode, and a secret key in the repository.
//!
//! The settings are read, never run. So debug mode counts as off only if it is written in a form that is known to be.

use regex::Regex;

use crate::recognition::sources::{SourceFile, capture, captures, mentions};

/// The values that are false while no variable is set, in lower case, without blanks, and with single quotes.
const OFF_BY_DEFAULT: [&str; 5] = [
    r"false|0|\(bool,false\)",
    r"'\w+'inos\.environ",
    r"(bool\()?[\w.]*(get|getenv|env|config|bool)\('\w+'(,cast=bool)?(,(default=)?(false|0|''))?(,cast=bool)?\)\)?",
    // Any text is true in Python, unless it is parsed or compared.
    r"[\w.]*bool\('\w+',(default=)?'(false|0)'\)",
    r"[\w.]*(get|getenv)\('\w+'(,'(false|0|no|off|)')?\)(\.lower\(\))?(==|in[(\[{])'(true|1|yes|on|dev\w*)'[\w',]*[)\]}]?",
];

/// Returns a note for each unsafe setting. `files` has the settings' module first, and then those that it imports.
pub(super) fn notes(files: &[SourceFile]) -> Vec<String> {
    let debug = deciding("DEBUG", files).iter().find_map(debug_note);
    let secret_key = deciding("SECRET_KEY", files).iter().find_map(secret_key_note);
    debug.into_iter().chain(secret_key).collect()
}

/// Returns the files that may have the last word on a setting. Which of its imports a module takes may depend on anything.
fn deciding<'a>(name: &str, files: &'a [SourceFile]) -> &'a [SourceFile] {
    for (index, file) in files.iter().enumerate() {
        if file.text.lines().any(|line| line.split([' ', ':', '=']).next() == Some(name)) {
            return &files[..=index];
        }
        if file.text.matches("import *").count() > 1 || file.text.contains("split_settings") {
            break;
        }
    }
    files
}

fn debug_note(file: &SourceFile) -> Option<String> {
    let values = values_of("DEBUG", file);
    let path = &file.path;
    let value = values.iter().find(|value| !is_off_by_default(value))?;
    let todo = match variable_in(value) {
        Some(name) => format!("turn it off by giving {name} with `swell env set`"),
        None => "set it to False there".to_owned(),
    };
    Some(format!("{path} may turn DEBUG on, and then error pages show code and settings to anyone: {todo}"))
}

fn secret_key_note(file: &SourceFile) -> Option<String> {
    let values = values_of("SECRET_KEY", file);
    let path = &file.path;
    if !values.iter().any(|value| has_literal_key(value)) {
        return None;
    }
    let todo = match values.iter().find_map(|value| variable_in(value)) {
        Some(name) => format!("give a random one as {name} with `swell env set`"),
        None => {
            "read it from os.environ[\"SECRET_KEY\"], and give a random one with `swell env set`".to_owned()
        }
    };
    Some(format!("{path} contains a SECRET_KEY, with which its readers can forge sessions: {todo}"))
}

fn is_off_by_default(value: &str) -> bool {
    let plain = value.to_lowercase().replace(char::is_whitespace, "").replace('"', "'").replace(",)", ")");
    let pattern = format!("^({})$", OFF_BY_DEFAULT.join("|"));
    capture(&pattern, &plain).is_some()
}

fn has_literal_key(value: &str) -> bool {
    // Its text is then the name of a file.
    if mentions(value, &["open(", ".read", "read_"]) {
        return false;
    }
    let variable = variable_in(value);
    let texts = captures(r#"("[^"]*"|'[^']*')"#, value);
    let mut contents = texts.iter().map(|text| text.trim_matches(['"', '\'']));
    contents.any(|content| !content.is_empty() && Some(content) != variable.as_deref())
}

/// Returns the environment variable that an expression reads.
fn variable_in(value: &str) -> Option<String> {
    capture(r#"\w[(\[]\s*["']([A-Z][A-Z0-9_]*)["']"#, value)
}

/// Returns each value that a setting may have at the end of a file.
fn values_of<'a>(name: &str, file: &'a SourceFile) -> Vec<&'a str> {
    let pattern = format!(r"(?m)(^[ \t]*|Env\((?:.*,[ \t]*)?){name}[ \t]*(?::[^=\n]*)?=");
    let assignment = Regex::new(&pattern).expect("BUG: a pattern is invalid");
    let mut values = Vec::new();
    for found in assignment.find_iter(&file.text) {
        let value = expression(&file.text[found.end()..]);
        let is_unconditional = found.as_str().starts_with(name);
        // A value that names the setting may fall back on an earlier one, as with django-environ's defaults.
        if is_unconditional && !value.contains(name) {
            values.clear();
        }
        values.push(value);
    }
    values
}

/// Returns the Python expression with which `text` begins. Within brackets, it goes on over several lines.
fn expression(text: &str) -> &str {
    let mut depth = 0_usize;
    let mut quote = None;
    for (index, character) in text.char_indices() {
        if let Some(opening) = quote {
            if character == opening || character == '\n' {
                quote = None;
            }
            continue;
        }
        match character {
            '"' | '\'' => quote = Some(character),
            '\n' | '#' | ',' | ')' if depth == 0 => return text[..index].trim(),
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    text.trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(texts: &[&str]) -> String {
        let file = |text: &&str| SourceFile { path: "settings.py".to_owned(), text: (*text).to_owned() };
        let files: Vec<SourceFile> = texts.iter().map(file).collect();
        notes(&files).join("\n")
    }

    #[test]
    fn debug_mode_is_named_unless_it_is_known_to_be_off() {
        for text in [
            "DEBUG = True",
            "DEBUG: bool = 1 # for now",
            "DEBUG = os.getenv('DEBUG', '1') == '1'",
            "DEBUG = os.getenv('DEBUG', 'False')",
            "DEBUG = os.environ.get('DEBUG', '') != 'False'",
            "DEBUG = 'HOSTED' not in os.environ",
            "DEBUG = env.bool(\n  'DEBUG',\n  default=True,\n)",
            "DEBUG = False\nif not IS_HOSTED:\n  DEBUG = True",
            "env = Env(\n  DEBUG=(bool, True)\n)\nDEBUG = env('DEBUG')",
            "env = Env(DEBUG=(bool, True))\nDEBUG = env('DEBUG')",
        ] {
            assert!(said(&[text]).contains("DEBUG on"), "{text}");
        }
        for text in [
            "TEMPLATE_DEBUG = True",
            "DEBUG = True\nDEBUG = False",
            "DEBUG = os.getenv(\"DEBUG\") == \"1\"",
            "DEBUG = os.getenv('DEBUG', 'False').lower() in ('true', '1')",
            "DEBUG = config('DEBUG', default=False, cast=bool)",
            "DEBUG = env.bool(\n  'DEBUG',\n  False,\n)",
            "env = Env(DEBUG=(bool, False))\nDEBUG = env('DEBUG')",
            "class Settings:\n  DEBUG = False\nis_quiet = (DEBUG == False)",
        ] {
            assert_eq!(said(&[text]), "", "{text}");
        }
        assert_eq!(said(&["DEBUG = False", "DEBUG = True"]), "");
        let choice = "if IS_HOSTED:\n  from .prod import *\nelse:\n  from .dev import *";
        assert!(said(&[choice, "DEBUG = False", "DEBUG = True"]).contains("DEBUG on"));
        assert!(said(&["", "DEBUG = envbool('SHOP_DEBUG', 'True')"]).contains("giving SHOP_DEBUG"));
    }

    #[test]
    fn a_committed_secret_key_is_named_and_never_shown() {
        for text in [
            "SECRET_KEY = '#sesame)'",
            "SECRET_KEY = 'SESAME'",
            "SECRET_KEY = (\n  \"sesame\"\n)",
            "SECRET_KEY = os.getenv('KEY') or 'sesame'",
            "SECRET_KEY = env(\n  'KEY',\n  default='SESAME',\n)",
        ] {
            let note = said(&[text]);
            assert!(
                note.contains("contains a SECRET_KEY") && !note.to_lowercase().contains("sesame"),
                "{text}"
            );
        }
        for value in ["os.environ['KEY']", "os.getenv('KEY', '')", "open('/run/key').read()", "random_key()"]
        {
            assert_eq!(said(&[&format!("SECRET_KEY = {value}")]), "", "{value}");
        }
    }
}
