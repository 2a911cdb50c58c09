//! Takes a line for a shell apart into the commands that follow each other, and puts such commands together.

use std::mem::take;

/// One command of a line.
#[derive(Clone, Debug, Default)]
pub(super) struct Step {
    /// Assignments before the program, like `NODE_ENV=production`.
    pub(super) variables: Vec<String>,
    /// The program and its arguments, with their quotes.
    pub(super) words: Vec<String>,
    /// The next step runs even if this one fails.
    pub(super) may_fail: bool,
    /// It has pipes, conditions or the like, and its one word is its whole text.
    pub(super) is_compound: bool,
}

impl Step {
    pub(super) fn compound(line: &str) -> Self {
        Self { words: vec![format!("({line})")], is_compound: true, ..Self::default() }
    }

    /// Returns a word, which is empty past the end.
    pub(super) fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    /// Returns the program's name without its folder.
    pub(super) fn program(&self) -> &str {
        self.word(0).rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn has(&self, wanted: &str) -> bool {
        self.words.iter().any(|word| word == wanted)
    }

    /// Returns whether it begins with one of `commands`, such as `next build`.
    pub(super) fn is_any(&self, commands: &[&str]) -> bool {
        commands.iter().any(|command| match command.split_once(' ') {
            Some((program, verb)) => self.program() == program && self.word(1) == verb,
            None => self.program() == *command,
        })
    }

    /// Removes the words of a wrapper such as `env`, whose assignments become the step's own.
    pub(super) fn skip_words(&mut self, count: usize) {
        self.words.drain(..count.min(self.words.len()));
        while is_assignment(self.word(0)) {
            self.variables.push(self.words.remove(0));
        }
    }

    /// Removes an option with its value, in both spellings.
    pub(super) fn remove_option(&mut self, name: &str) {
        self.words.retain(|word| !word.starts_with(&format!("{name}=")));
        while let Some(index) = self.words.iter().position(|word| word == name) {
            self.words.drain(index..self.words.len().min(index + 2));
        }
    }

    pub(super) fn text(&self) -> String {
        [self.variables.as_slice(), self.words.as_slice()].concat().join(" ")
    }
}

fn is_assignment(word: &str) -> bool {
    let Some((name, _)) = word.split_once('=') else { return false };
    !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

pub(super) fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Writes a path as one word for a shell.
pub(super) fn quote(path: &str) -> String {
    if path.chars().all(|letter| letter.is_alphanumeric() || "/._-".contains(letter)) {
        return path.to_owned();
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}

/// Splits a line at `&&` and `;`, and drops its comment. Anything more intricate stays one step.
pub(super) fn parse(line: &str) -> Vec<Step> {
    let mut tokens = Vec::new();
    let mut token = String::new();
    let mut open_quote = None;
    let mut is_compound = false;
    let mut end = line.len();
    let mut letters = line.char_indices().peekable();
    while let Some((index, letter)) = letters.next() {
        if letter == '\\' && open_quote != Some('\'') {
            token.push(letter);
            token.extend(letters.next().map(|(_, escaped)| escaped));
        } else if open_quote.is_some() {
            token.push(letter);
            if open_quote == Some(letter) {
                open_quote = None;
            }
        } else if letter == '#' && token.is_empty() {
            end = index;
            break;
        } else if letter.is_whitespace() {
            tokens.push(take(&mut token));
        } else if letter == ';' {
            tokens.extend([take(&mut token), ";".to_owned()]);
        } else if letter == '&' && letters.next_if(|(_, next)| *next == '&').is_some() {
            tokens.extend([take(&mut token), "&&".to_owned()]);
        } else {
            if ['"', '\''].contains(&letter) {
                open_quote = Some(letter);
            }
            // The `&` of `2>&1` starts nothing.
            is_compound |= "|&(`".contains(letter) && !token.ends_with('>');
            token.push(letter);
        }
    }
    tokens.push(token);
    tokens.retain(|token| !token.is_empty());

    let steps = group(&tokens);
    if is_compound
        || steps.iter().any(|step| step.is_any(&["if", "for", "while", "until", "case", "{", "[["]))
    {
        return vec![Step::compound(&format!(" {} ", line[..end].trim()))];
    }
    steps
}

fn group(tokens: &[String]) -> Vec<Step> {
    let mut steps = Vec::new();
    for part in tokens.split_inclusive(|token| token == ";" || token == "&&") {
        let mut step = Step { words: part.to_vec(), ..Step::default() };
        step.may_fail = step.has(";");
        step.words.retain(|word| word != ";" && word != "&&");
        step.skip_words(0);
        if step.is_any(&["exec", "env", "cross-env"]) && !step.word(1).starts_with('-') {
            step.skip_words(1);
        }
        if !step.text().is_empty() {
            steps.push(step);
        }
    }
    steps
}

pub(super) fn join(steps: &[Step]) -> String {
    let mut line = String::new();
    let mut separator = "";
    for step in steps {
        line += separator;
        line += &step.text();
        separator = if step.may_fail { "; " } else { " && " };
    }
    line
}

/// Turns steps into a program and its arguments. A shell runs them only if they need one.
pub(super) fn command(steps: &[Step]) -> Vec<String> {
    let line = join(steps);
    if !line.contains(|letter: char| "$&|;<>()*?'\"`\\~=".contains(letter)) {
        return words(&line);
    }
    let mut steps = steps.to_vec();
    if let Some(last) = steps.last_mut()
        && !last.is_compound
    {
        // `exec` lets signals reach the program.
        last.words.insert(0, "exec".to_owned());
    }
    // Heroku's shell is bash, which not every machine has.
    let needs_bash = ["[[ ", "&>", "<("].iter().any(|sign| line.contains(sign))
        || steps.iter().any(|step| step.program() == "source");
    let shell = if needs_bash { "bash" } else { "sh" };
    vec![shell.to_owned(), "-c".to_owned(), join(&steps)]
}
