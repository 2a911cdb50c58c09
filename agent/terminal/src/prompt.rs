//! Terminal prompts. They use standard error, because standard output carries the command's result.

use std::io::{self, BufRead, IsTerminal, Write};

use console::Term;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::sanitise;

/// How often the user may try to type the same passphrase twice.
const TRIES_MAX: u32 = 3;

/// Returns whether there is a terminal to ask questions on.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints a line before a prompt, ignoring write errors.
pub fn print_note(text: &str) {
    let _ = writeln!(io::stderr(), "{}", sanitise(text));
}

/// Prints a line after the label `note:`.
pub fn print_labelled_note(text: &str) {
    print_note(&format!("note: {text}"));
}

fn show(question: &str) -> io::Result<()> {
    let mut out = io::stderr().lock();
    write!(out, "{}", sanitise(question))?;
    out.flush()
}

/// Asks a question and returns the trimmed answer, or `None` at the end of input (Ctrl-D).
pub fn line(question: &str) -> Result<Option<String>, Problem> {
    let mut answer = String::new();
    let read = show(question).and_then(|()| io::stdin().lock().read_line(&mut answer));
    let bytes = read.map_err(|error| prompt_error(&error))?;
    if bytes == 0 {
        return Ok(None);
    }
    Ok(Some(answer.trim().to_owned()))
}

/// Fails with `otherwise` unless the answer is yes.
pub fn confirm(question: &str, otherwise: &str) -> Result<(), Problem> {
    let refuse = |why| Err(Problem::usage(otherwise, why, "use --yes to skip the confirmation"));
    if !is_interactive() {
        return refuse("this must be confirmed, and there is no terminal to ask on");
    }
    match line(&format!("{question} [y/N] "))?.as_deref() {
        Some("y" | "Y" | "yes") => Ok(()),
        _ => refuse("it was not confirmed"),
    }
}

/// Reads a line without echo.
pub fn secret(question: &str) -> Result<String, Problem> {
    show(question).and_then(|()| Term::stderr().read_secure_line()).map_err(|error| prompt_error(&error))
}

/// Asks for a new passphrase twice. Returns `None` if it is empty.
pub fn new_passphrase(question: &str) -> Result<Option<String>, Problem> {
    for _ in 0..TRIES_MAX {
        let passphrase = secret(question)?;
        if passphrase.is_empty() {
            return Ok(None);
        }
        if secret("Once more: ")? == passphrase {
            return Ok(Some(passphrase));
        }
        print_note("The passphrases do not match.");
    }
    let todo = "run the command again; nothing was changed";
    Err(Problem::usage("there is no new passphrase", "it was typed differently each time", todo))
}

fn prompt_error(error: &io::Error) -> Problem {
    Problem::local("cannot ask on the terminal", error.to_string(), "use the command's options instead")
}
