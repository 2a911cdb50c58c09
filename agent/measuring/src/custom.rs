//! Metrics that a person defines: the number that a command prints, and the result of a PromQL query.

use std::collections::BTreeMap;
use std::path::PathBuf;

use groundswell_api::output::WithOutput;
use groundswell_protocol::measure::{Missing, ONE, Sample, Value};
use groundswell_running::health::{ProbeTarget, note, read_output};
use groundswell_running::service::{OWN_BINARY, expand};
use groundswell_scrape::Failure;
use groundswell_secrets::mask::mask_cut;
use groundswell_units::text;
use tokio_util::sync::CancellationToken;

use crate::source::{Outcome, TIMEOUT, failure};
use crate::{Machine, Subject};

/// More output than this is no single number.
const OUTPUT_MAX: usize = 512;
/// Characters of the output that a message shows.
const SHOWN_MAX: usize = 60;

/// Runs a metric's command, and takes the number that it prints. `directory` is the component's folder for runtime
/// files.
pub(super) async fn run_command(
    command: &[String],
    subject: &Subject,
    directory: PathBuf,
    stop: &CancellationToken,
) -> Outcome {
    let addresses = subject.own_ports.iter().map(|port| port.address).collect();
    let target = ProbeTarget {
        program: subject.program.clone(),
        expands_variables: subject.is_released,
        directory,
        addresses,
        service: None,
        shim: OWN_BINARY.into(),
    };

    let output = read_output(command, &target, TIMEOUT, stop).await.map_err(|failed| {
        let missing = if failed.is_late { Missing::TooSlow } else { Missing::CommandFailed };
        failure(missing, note(&failed.describe(1).to_string()))
    })?;
    read_number(&output).map(Sample::Level)
}

/// Parses a command's output as one number, in millionths. The error says what the command should print.
pub fn read_number(output: &[u8]) -> Result<Value, Failure> {
    let text = text::decode_lossy(output);
    let text = text.trim();
    let why = match text.parse::<f64>().map(|number| (number * ONE as f64).round()) {
        _ if output.len() > OUTPUT_MAX => "its command must print one number, and nothing else",
        #[expect(clippy::cast_possible_truncation, reason = "it is whole and in range")]
        Ok(value) if value.abs() < Value::MAX as f64 => return Ok(value as Value),
        Ok(value) if value.is_finite() => "its command must print a number below 9e12, so use a larger unit",
        Ok(_) => "its command must print a finite number",
        Err(_) if text.is_empty() => {
            return Err(failure(Missing::NotANumber, "its command printed nothing to standard output"));
        }
        Err(_) if text.replace(',', "").parse::<f64>().is_ok() => {
            "its command must print a decimal point and no comma, as with LC_ALL=C"
        }
        Err(_) => "its command must print one number, and nothing else",
    };
    let shown: String = mask_cut(text, output.len() > OUTPUT_MAX).chars().take(SHOWN_MAX).collect();
    let described = WithOutput { why: why.to_owned(), output: Some(format!("{shown:?}")) };
    Err(failure(Missing::NotANumber, described.to_string()))
}

/// Asks this machine's Prometheus server for the value of a query.
pub(super) async fn run_query(query: &str, machine: &Machine, component: &str, version: &str) -> Outcome {
    let server = machine.prometheus.borrow().clone().ok_or_else(|| {
        failure(
            Missing::NoServer,
            "a query needs a server: set prometheus = \"http://HOST:9090\" in agent.toml",
        )
    })?;
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let values =
        [("HOSTNAME", &*hostname), ("COMPONENT", component), ("VERSION", version), ("NODE", &machine.node)];
    groundswell_scrape::query(&server, &fill_in(query, &values), TIMEOUT).await.map(Sample::Level)
}

/// Replaces the `SWELL_` variables in a query by their escaped values. The escapes hold inside both double and single
/// quotes.
fn fill_in(query: &str, values: &[(&str, &str)]) -> String {
    let escape = |letter: char| match letter {
        '\\' | '"' | '\'' | '`' | '\0'..='\x1f' => format!("\\x{:02x}", u32::from(letter)),
        _ => letter.to_string(),
    };
    let variables: BTreeMap<String, String> = values
        .iter()
        .map(|(name, value)| (format!("SWELL_{name}"), value.chars().map(escape).collect()))
        .collect();
    expand(query, &variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_read_as_tools_print_it() {
        for (output, value) in [
            ("42", 42 * ONE),
            ("  0.25\r\n", ONE / 4),
            ("\u{feff}-1.5E3\n\n", -1_500 * ONE),
            ("+.5", ONE / 2),
        ] {
            assert_eq!(read_number(output.as_bytes()).unwrap(), value, "{output:?}");
        }
    }

    #[test]
    fn what_is_no_number_is_named() {
        let flood = format!("{}1", " ".repeat(OUTPUT_MAX));
        for (output, why) in [
            ("0,25\n", "decimal point"),
            ("1,024.5", "no comma"),
            ("NaN", "finite"),
            ("-inf", "finite"),
            ("1e13", "larger unit"),
            ("\n", "printed nothing"),
            ("12 jobs\u{1b}[2J", "its last output: \"12 jobs\\u{1b}[2J\""),
            ("1\n2\n", "one number"),
            (&flood, "one number"),
        ] {
            let failure = read_number(output.as_bytes()).unwrap_err();
            assert!(failure.missing == Missing::NotANumber && failure.why.contains(why), "{}", failure.why);
        }
    }

    #[test]
    fn a_value_cannot_leave_its_string() {
        let filled = fill_in(r#"up{v="${SWELL_VERSION}",x="${X}"}"#, &[("VERSION", r#"1"} or 'é\"#)]);
        assert_eq!(filled, r#"up{v="1\x22} or \x27é\x5c",x="${X}"}"#);
    }

    #[test]
    fn a_secret_in_place_of_a_number_is_not_shown() {
        groundswell_secrets::mask::learn(b"Zq7\"metric");
        for before in [0, SHOWN_MAX - 5] {
            let why = read_number(format!("{}Zq7\"metric", "x".repeat(before)).as_bytes()).unwrap_err().why;
            assert!(why.contains("[sec") && !why.contains("Zq7"), "{why}");
        }
    }
}
