//! Questions on the terminal. They go to standard error: standard output is for answers.

use std::io::{self, BufRead, IsTerminal, Write};

use console::Term;

use super::screen::harmless;
use groundswell_release::problem::Problem;

/// How often two answers that should be the same may differ.
const TRIES_MAX: u32 = 3;

/// Whether somebody is there who sees questions and can answer.
pub(super) fn is_possible() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Says something before a question. What cannot be printed is lost.
pub(super) fn tell(text: &str) {
    let _ = writeln!(io::stderr(), "{}", harmless(text));
}

fn show(question: &str) -> io::Result<()> {
    let mut out = io::stderr().lock();
    write!(out, "{}", harmless(question)).and_then(|()| out.flush())
}

/// The answer, without spaces around it. None at the end of the input, as Ctrl-D gives it.
pub(super) fn line(question: &str) -> Result<Option<String>, Problem> {
    let mut answer = String::new();
    let read = show(question).and_then(|()| io::stdin().lock().read_line(&mut answer));
    let bytes = read.map_err(|error| unanswered(&error))?;
    Ok((bytes > 0).then(|| answer.trim().to_owned()))
}

/// An answer that the terminal does not show.
pub(super) fn secret(question: &str) -> Result<String, Problem> {
    show(question).and_then(|()| Term::stderr().read_secure_line()).map_err(|error| unanswered(&error))
}

/// A new passphrase, typed twice; none if the answer is empty.
pub(super) fn new_passphrase(question: &str) -> Result<Option<String>, Problem> {
    for _ in 0..TRIES_MAX {
        let passphrase = secret(question)?;
        if passphrase.is_empty() {
            return Ok(None);
        }
        if secret("Once more: ")? == passphrase {
            return Ok(Some(passphrase));
        }
        tell("The two differ.");
    }
    let todo = "run the command again; nothing was changed";
    Err(Problem::usage("there is no new passphrase", "it was typed differently each time", todo))
}

fn unanswered(error: &io::Error) -> Problem {
    Problem::local("cannot ask on the terminal", error.to_string(), "say it with the command's options")
}
