//! The options that say where a secret's value comes from: a file, a command, the terminal or a random generator.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use groundswell_release::problem::Problem;
use groundswell_settings::secrets::{self, VALUE_BYTES_MAX};
use groundswell_terminal::prompt;
use groundswell_units::text;

#[derive(Args, Debug)]
#[group(multiple = false)]
pub(crate) struct ValueArgs {
    /// Generate a random value of 48 hexadecimal digits
    #[arg(long)]
    pub(crate) generate: bool,
    /// Read the value from this file; `-` is standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Use the output of this shell command, which gets the secret's name in $SWELL_SECRET
    #[arg(long, value_name = "COMMAND")]
    from_command: Option<String>,
}

impl ValueArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.generate || self.file.is_some() || self.from_command.is_some()
    }

    /// Reads the value of the secret `name`, without what `echo` and editors add to it.
    pub(crate) fn read_trimmed(&self, name: &str) -> Result<Vec<u8>, Problem> {
        not_empty(name, trimmed(self.read_raw(name)?))
    }

    /// Reads the value of the secret `name`, byte for byte.
    pub(crate) fn read_raw(&self, name: &str) -> Result<Vec<u8>, Problem> {
        let bytes = self.read_source(name)?;
        if bytes.len() > VALUE_BYTES_MAX {
            let todo = "release large files with `swell release build --encrypt`";
            return Err(bad_value(name, "a secret is limited to 1 MiB", todo));
        }
        not_empty(name, bytes)
    }

    fn read_source(&self, name: &str) -> Result<Vec<u8>, Problem> {
        let unreadable = |error: io::Error| bad_value(name, &error.to_string(), "nothing was changed");
        if self.generate {
            return Ok(secrets::generate()?.into_bytes());
        }
        if let Some(path) = &self.file
            && path != Path::new("-")
        {
            return File::open(path).and_then(read_limited).map_err(|error| Problem::reading(path, &error));
        }
        if let Some(command) = &self.from_command {
            return output_of(command, name).map_err(unreadable);
        }
        if io::stdin().is_terminal() {
            return Ok(prompt::secret(&format!("Value of {name}: "))?.into_bytes());
        }
        read_limited(io::stdin()).map_err(unreadable)
    }
}

fn not_empty(name: &str, bytes: Vec<u8>) -> Result<Vec<u8>, Problem> {
    if bytes.is_empty() {
        let todo = "give one on standard input, or use --file or --generate";
        return Err(bad_value(name, "its value is empty", todo));
    }
    Ok(bytes)
}

fn bad_value(name: &str, why: &str, todo: &str) -> Problem {
    Problem::bad_input(format!("cannot set the secret {name}"), why, todo)
}

/// Reads at most one byte more than a secret may have, which is enough to tell that it is too large.
fn read_limited(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn output_of(command: &str, name: &str) -> io::Result<Vec<u8>> {
    let mut child =
        Command::new("sh").args(["-c", command]).env("SWELL_SECRET", name).stdout(Stdio::piped()).spawn()?;
    let bytes = read_limited(child.stdout.take().expect("BUG: its output is piped"))?;
    let status = child.wait()?;

    // A command whose output was cut off may fail for that reason. The caller reports the size instead.
    let was_cut_off = bytes.len() > VALUE_BYTES_MAX;
    if !status.success() && !was_cut_off {
        return Err(io::Error::other(format!("its command failed ({status})")));
    }
    Ok(bytes)
}

/// Removes a byte order mark from text, and the line end from a single line. Binary data stays as it is.
fn trimmed(bytes: Vec<u8>) -> Vec<u8> {
    let Some(text) = as_text(&bytes) else { return bytes };
    let line = text.trim_end_matches(['\r', '\n']);
    if line.contains('\n') { text.into_bytes() } else { line.into() }
}

fn as_text(bytes: &[u8]) -> Option<String> {
    let text = text::decode(bytes).ok()?;
    let is_binary = text.contains(|letter: char| letter.is_control() && !"\r\n\t".contains(letter));
    if is_binary { None } else { Some(text) }
}
