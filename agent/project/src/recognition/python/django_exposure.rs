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

/// What is unsafe in a project's settings, or not known to be safe.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DjangoExposure {
    /// This file may turn debug mode on.
    pub(crate) debug_file: Option<String>,
    /// This file contains a secret key.
    pub(crate) key_file: Option<String>,
    /// This variable is the only source of the key.
    pub(crate) key_variable: Option<String>,
    /// This describes settings that cannot be read, and may change either.
    pub(crate) unread: Option<String>,
}

impl DjangoExposure {
    pub(super) fn of(pieces: &[Piece]) -> Self {
        let debug = follow("DEBUG", pieces);
        let key = follow("SECRET_KEY", pieces);
        let debugging = debug.assignments.iter().rfind(|one| !is_off_by_default(one.value));
        let committed = key.assignments.iter().find(|one| has_literal_key(one.value));
        let key_variable = match &key.assignments[..] {
            [only] if committed.is_none() && key.unread.is_none() => variable_in(only.value),
            _ => None,
        };
        Self {
            debug_file: debugging.map(|one| one.path.to_owned()),
            key_file: committed.map(|one| one.path.to_owned()),
            key_variable,
            unread: debug.unread.or(key.unread).map(str::to_owned),
        }
    }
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
    fn read(texts: &[&str]) -> DjangoExposure {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in ["settings.py", "prod.py", "dev.py"].iter().zip(texts) {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        DjangoExposure::of(&pieces(folder.path(), "", "settings"))
    }

    #[test]
    fn a_later_import_has_the_last_word() {
        let after_off =
            |text: &str| read(&[&format!("DEBUG = False\n{text}"), "from .dev import *", "DEBUG = True"]);
        for text in [
            "from .prod import *",
            "try:\n  from dev import *",
            "from .dev import (\n  A,\n  DEBUG)",
            "if A: DEBUG = True",
        ] {
            assert!(after_off(text).debug_file.is_some(), "{text}");
        }
        assert_eq!(after_off("try:\n  from .absent import *"), DjangoExposure::default());
        assert!(read(&["DEBUG = True\nif A:\n  from .prod import *", "DEBUG = False"]).debug_file.is_some());
    }

    #[test]
    fn settings_that_cannot_be_read_are_not_taken_for_safe() {
        assert!(read(&[]).unread.is_some());
        for text in ["from elsewhere import *", "exec(open(name).read())", "globals().update(more)"] {
            assert!(read(&[&format!("DEBUG = False\n{text}")]).unread.is_some(), "{text}");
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
            assert!(read(&[text]).debug_file.is_some(), "{text}");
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
            assert_eq!(read(&[text]), DjangoExposure::default(), "{text}");
        }
        assert_eq!(read(&["from .prod import *\nDEBUG = False", "DEBUG = True"]), DjangoExposure::default());
        let choice = "if IS_HOSTED:\n  from .prod import *\nelse:\n  from .dev import *";
        assert!(read(&[choice, "DEBUG = False", "DEBUG = True"]).debug_file.is_some());
        assert!(read(&["from prod import *", "DEBUG = envbool('SHOP_DEBUG', 'True')"]).debug_file.is_some());
    }

    #[test]
    fn a_committed_secret_key_is_found() {
        for text in [
            "SECRET_KEY = '#sesame)'",
            "SECRET_KEY = 'SESAME'",
            "SECRET_KEY = (\n  \"sesame\"\n)",
            "SECRET_KEY = os.getenv('KEY') or 'sesame'",
            "SECRET_KEY = env(\n  'KEY',\n  default='SESAME',\n)",
        ] {
            assert!(read(&[text]).key_file.is_some(), "{text}");
        }
        for value in ["os.environ['KEY']", "os.getenv('KEY', '')", "open('/run/key').read()", "random_key()"]
        {
            assert_eq!(read(&[&format!("SECRET_KEY = {value}")]).key_file, None, "{value}");
        }
    }
}
