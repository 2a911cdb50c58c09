//! Works out the paths that expressions in Python or JavaScript stand for, without running them.
//!
//! A variable of the environment counts as unset. What cannot be told becomes [`UNKNOWN`], so the start of a path may be
//! known although its end is not.

use regex::{Captures, Regex};

use super::sources::{SourceFile, folder_of};

pub(super) const UNKNOWN: &str = "\0";
/// This stands for the project's folder at the start of a path.
pub(super) const TOP: &str = "/\u{1}";
/// Names may be defined by each other.
const STEPS_MAX: u32 = 200;

/// Returns the expression with which `text` begins. Within brackets, it goes on over several lines.
pub(super) fn expression(text: &str) -> &str {
    let end = top_level(text).find(|(_, character)| "\n#,;)]}".contains(*character));
    text[..end.map_or(text.len(), |(index, _)| index)].trim()
}

/// Returns the expression after each match of `pattern`.
pub(super) fn expressions_after<'a>(pattern: &Regex, text: &'a str) -> Vec<&'a str> {
    pattern.find_iter(text).map(|found| expression(text[found.end()..].trim_start())).collect()
}

pub(super) fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("BUG: a pattern is invalid")
}

/// Yields the characters outside strings and brackets, with those that open one.
fn top_level(text: &str) -> impl Iterator<Item = (usize, char)> {
    let mut depth = 0_usize;
    let mut quote = None;
    text.char_indices().filter(move |&(_, character)| {
        if let Some(opening) = quote {
            if character == opening || character == '\n' {
                quote = None;
            }
            return false;
        }
        let is_outside = depth == 0;
        match character {
            '"' | '\'' | '`' => quote = Some(character),
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        is_outside
    })
}

/// Splits at the last `sign` outside strings and brackets.
fn split_last<'a>(text: &'a str, sign: &str) -> Option<(&'a str, &'a str)> {
    let (index, _) = top_level(text).filter(|(index, _)| text[*index..].starts_with(sign)).last()?;
    Some((&text[..index], &text[index + sign.len()..]))
}

fn split_arguments(mut text: &str) -> Vec<&str> {
    let mut arguments = Vec::new();
    while let Some((others, last)) = split_last(text, ",") {
        arguments.push(last.trim());
        text = others;
    }
    arguments.push(text.trim());
    arguments.retain(|argument| !argument.is_empty());
    arguments.reverse();
    arguments
}

fn join(first: &str, second: &str) -> String {
    if first.is_empty() || second.starts_with(TOP) { second.to_owned() } else { format!("{first}/{second}") }
}

/// Returns the text that `expression` in `file` stands for. Names are looked up there, and then in `sources`.
pub(super) fn evaluate(expression: &str, file: &SourceFile, sources: &[SourceFile]) -> String {
    Evaluator { sources, steps_left: STEPS_MAX }.value(expression, file)
}

/// Returns Flask's instance folder, which lies beside the application's module or its outermost package.
pub(super) fn flask_instance(sources: &[SourceFile]) -> Option<String> {
    let mut folder = flask_root(sources)?;
    while sources.iter().any(|source| source.path == format!("{folder}/__init__.py")) {
        folder = folder_of(folder);
    }
    Some(format!("{TOP}/{folder}/instance"))
}

fn flask_root(sources: &[SourceFile]) -> Option<&str> {
    sources.iter().find(|source| source.text.contains("Flask(")).map(|source| folder_of(&source.path))
}

struct Evaluator<'a> {
    sources: &'a [SourceFile],
    steps_left: u32,
}

impl Evaluator<'_> {
    fn value(&mut self, text: &str, file: &SourceFile) -> String {
        self.known_value(text.trim(), file).unwrap_or_else(|| UNKNOWN.to_owned())
    }

    fn known_value(&mut self, text: &str, file: &SourceFile) -> Option<String> {
        self.steps_left = self.steps_left.checked_sub(1)?;
        if let Some((code, _comment)) = split_last(text, "//") {
            return Some(self.value(code, file));
        }
        if let Some((_, fallback)) =
            [" else ", " or ", "||", "??"].iter().find_map(|sign| split_last(text, sign))
        {
            return Some(self.value(fallback, file));
        }
        if let Some((left, right)) = split_last(text, "+") {
            return Some(self.value(left, file) + &self.value(right, file));
        }
        if let Some((left, right)) = split_last(text, "/") {
            return Some(join(&self.value(left, file), &self.value(right, file)));
        }
        if let Some(inner) = text.strip_suffix(".parent") {
            return Some(join(&self.value(inner, file), ".."));
        }
        match text.chars().last()? {
            '"' | '\'' | '`' => self.literal(text, file),
            ')' => self.call(text, file),
            ']' => self.item(text, file),
            _ => self.name(text, file),
        }
    }

    fn literal(&mut self, text: &str, file: &SourceFile) -> Option<String> {
        let quotes = ['"', '\'', '`'];
        let content = text.trim_start_matches(['f', 'r']).strip_prefix(quotes)?.strip_suffix(quotes)?;
        if top_level(text).filter(|(_, character)| quotes.contains(character)).count() > 1 {
            return None;
        }
        if !content.contains(['{', '%']) {
            return Some(content.to_owned());
        }
        let filled = compile(r"\$?\{([^}]*)\}")
            .replace_all(content, |field: &Captures<'_>| self.value(&field[1], file));
        Some(filled.replace('%', UNKNOWN))
    }

    fn call(&mut self, text: &str, file: &SourceFile) -> Option<String> {
        let (callee, list) = split_last(text, "(")?;
        let (object, function) = split_last(callee, ".").unwrap_or(("", callee));
        let mut parts = split_arguments(list.strip_suffix(')')?);
        match function {
            "cwd" | "getcwd" => return Some(TOP.to_owned()),
            "dirname" => return Some(join(&self.value(parts.first()?, file), "..")),
            "resolve" | "absolute" | "as_posix" if object != "path" && !object.is_empty() => {
                parts = vec![object];
            }
            "joinpath" => parts.insert(0, object),
            "get" | "getenv" | "env" | "config" => parts = vec![parts.get(1)?.trim_start_matches("default=")],
            "str" if object.is_empty() => {}
            "" | "join" | "resolve" | "Path" | "abspath" | "realpath" | "normpath" | "fileURLToPath" => {}
            _ => return None,
        }
        Some(parts.iter().fold(String::new(), |path, part| join(&path, &self.value(part, file))))
    }

    fn item(&mut self, text: &str, file: &SourceFile) -> Option<String> {
        let (object, key) = split_last(text, "[")?;
        let key = key.trim_matches([']', '"', '\'']);
        if let Some(inner) = object.strip_suffix(".parents") {
            let levels = usize::from(key.parse::<u8>().ok()?) + 1;
            return Some(self.value(inner, file) + &"/..".repeat(levels));
        }
        if object.ends_with("config") { self.name(key, file) } else { None }
    }

    fn name(&mut self, text: &str, file: &SourceFile) -> Option<String> {
        let name = text.rsplit('.').next()?;
        match (text, name) {
            ("__file__" | "__filename" | "import.meta.url", _) => return Some(join(TOP, &file.path)),
            ("__dirname" | "import.meta.dirname", _) => return Some(join(TOP, folder_of(&file.path))),
            (_, "root_path") => return Some(join(TOP, flask_root(self.sources)?)),
            (_, "instance_path") => return flask_instance(self.sources),
            _ => {}
        }
        let is_constant = !name.contains(char::is_lowercase) || name.starts_with("__");
        let is_name =
            !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        if !is_name || text.starts_with("process.env") || (text != name && !is_constant) {
            return None;
        }

        let assignment = compile(&format!(
            r#"(?m)(?:^[ \t]*|const |let |var |global\.|config\[["']){name}(?:["']\]|: [A-Za-z]+)? *="#
        ));
        let mut sources = vec![file];
        if is_constant {
            sources.extend(self.sources.iter());
        }
        for source in sources {
            let values = expressions_after(&assignment, &source.text);
            if let Some(value) = values.iter().find(|value| value.rsplit('.').next() != Some(name)) {
                return Some(self.value(value, source));
            }
        }
        None
    }
}
