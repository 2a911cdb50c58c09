//! Finds the Django settings that are unsafe on a public site: debug mode, and a secret key in the repository.
//!
//! The settings are read, never run. So debug mode counts as off only if it is written in a form that is known to be.

use super::django_modules::Piece;
use crate::recognition::expressions::{compile, expression};
use crate::recognition::sources::{capture, captures, mentions};

/// The values that are false while no variable is set, in lower case, without blanks, and with single quotes.
const OFF_BY_DEFAULT: [&str; 5] = [
    r"false|0|\(bool,false\)",
    r"'\w+'inos\.environ",
    r"(bool\()?[\w.]*(get|getenv|env|config|bool)\('\w+'(,cast=bool)?(,(default=)?(false|0|''))?(,cast=bool)?\)\)?",
    // Any text is true in Python, unless it is parsed or compared.
    r"[\w.]*bool\('\w+',(default=)?'(false|0)'\)",
    r"[\w.]*(get|getenv)\('\w+'(,'(false|0|no|off|)')?\)(\.lower\(\))?(==|in[(\[{])'(true|1|yes|on|dev\w*)'[\w',]*[)\]}]?",
];

/// What may have the last word on a setting.
#[derive(Default)]
struct Setting<'a> {
    assignments: Vec<Assignment<'a>>,
    /// This describes settings that cannot be read, and may change it.
    unread: Option<&'a str>,
}

struct Assignment<'a> {
    path: &'a str,
    value: &'a str,
}

/// Returns a note for each setting that is unsafe, or not known to be safe.
pub(super) fn notes(pieces: &[Piece]) -> Vec<String> {
    let debug = follow("DEBUG", pieces);
    let secret_key = follow("SECRET_KEY", pieces);
    let unread = debug.unread.or(secret_key.unread).map(unread_note);
    [debug_note(&debug.assignments), secret_key_note(&secret_key.assignments), unread]
        .into_iter()
        .flatten()
        .collect()
}

pub(super) fn unread_note(why: &str) -> String {
    format!(
        "{why}, so DEBUG may be on, or SECRET_KEY a committed one: see to both, as with `manage.py check --deploy`"
    )
}

fn debug_note(assignments: &[Assignment<'_>]) -> Option<String> {
    let Assignment { path, value } = assignments.iter().rfind(|one| !is_off_by_default(one.value))?;
    let todo = match variable_in(value) {
        Some(name) => format!("turn it off by giving {name} with `swell env set`"),
        None => "set it to False there".to_owned(),
    };
    Some(format!("{path} may turn DEBUG on, and then error pages show code and settings to anyone: {todo}"))
}

fn secret_key_note(assignments: &[Assignment<'_>]) -> Option<String> {
    let path = assignments.iter().find(|one| has_literal_key(one.value))?.path;
    let todo = match assignments.iter().find_map(|one| variable_in(one.value)) {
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

/// Finds each value that a setting may have once all pieces have run.
fn follow<'a>(name: &str, pieces: &'a [Piece]) -> Setting<'a> {
    let assignment =
        compile(&format!(r"(?m)((?:^|[:;=])[ \t]*|Env\((?:.*,[ \t]*)?){name}[ \t]*(?::[^=\n]*)?==?"));
    let mut setting = Setting::default();
    for piece in pieces {
        let (source, always_runs) = match piece {
            Piece::Code { source, always_runs } => (source, *always_runs),
            Piece::Unread(why) => {
                setting.unread = Some(why);
                continue;
            }
        };
        for found in assignment.find_iter(&source.text).filter(|found| !found.as_str().ends_with("==")) {
            let value = expression(&source.text[found.end()..]);
            if always_runs && found.as_str().starts_with(name) {
                // A value that names the setting may fall back on an earlier one, as with django-environ's defaults.
                let reads_earlier = value.split(['"', '\'']).step_by(2).any(|code| code.contains(name));
                let may_be_default = |one: &Assignment<'_>| {
                    value.contains(name) && (one.path == source.path || one.value.starts_with('('))
                };
                if !reads_earlier {
                    setting.assignments.retain(may_be_default);
                    setting.unread = None;
                }
            }
            setting.assignments.push(Assignment { path: &source.path, value });
        }
    }
    setting
}

#[cfg(test)]
mod tests {
    use super::super::django_modules::pieces;
    use super::*;

    /// Takes the texts of the modules `settings`, `prod` and `dev`.
    fn said(texts: &[&str]) -> String {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in ["settings.py", "prod.py", "dev.py"].iter().zip(texts) {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        notes(&pieces(folder.path(), "", "settings")).join("\n")
    }

    #[test]
    fn a_later_import_has_the_last_word() {
        let after_off =
            |text: &str| said(&[&format!("DEBUG = False\n{text}"), "from .dev import *", "DEBUG = True"]);
        for text in [
            "from .prod import *",
            "try:\n  from dev import *",
            "from .dev import (\n  A,\n  DEBUG)",
            "if A: DEBUG = True",
        ] {
            assert!(after_off(text).contains("DEBUG on"), "{text}");
        }
        assert_eq!(after_off("try:\n  from .absent import *"), "");
        assert!(said(&["DEBUG = True\nif A:\n  from .prod import *", "DEBUG = False"]).contains("DEBUG on"));
    }

    #[test]
    fn settings_that_cannot_be_read_are_not_taken_for_safe() {
        assert!(said(&[]).contains("DEBUG may be on"));
        for text in ["from elsewhere import *", "exec(open(name).read())", "globals().update(more)"] {
            assert!(said(&[&format!("DEBUG = False\n{text}")]).contains("DEBUG may be on"), "{text}");
        }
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
        assert_eq!(said(&["from .prod import *\nDEBUG = False", "DEBUG = True"]), "");
        let choice = "if IS_HOSTED:\n  from .prod import *\nelse:\n  from .dev import *";
        assert!(said(&[choice, "DEBUG = False", "DEBUG = True"]).contains("DEBUG on"));
        assert!(
            said(&["from prod import *", "DEBUG = envbool('SHOP_DEBUG', 'True')"])
                .contains("giving SHOP_DEBUG")
        );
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
