//! Says why this machine cannot fetch or install a release.

use groundswell_api::messages::{MissingView, TransferView};
use groundswell_protocol::node::status::LocalError;
use groundswell_units::formatting::{bytes, span};

/// Describes a local error and its retry. The caller prepends the subject.
pub fn describe_error(error: &LocalError) -> String {
    let next = match error.retry_in_ms {
        None => "not retried".to_owned(),
        Some(0) => "being retried now".to_owned(),
        Some(ms) => format!("retried in {}", span(ms)),
    };
    format!("could not be installed here: {}. It is {next}.", error.what.trim_end_matches('.'))
}

/// Lists the pieces that no reachable peer has, one line per blob.
pub fn missing_lines(transfer: &TransferView) -> Vec<String> {
    let line = |missing: &MissingView| {
        let shortage = &missing.shortage;
        format!(
            "blob {}: no peer that answers has the pieces {} ({} of {}, {}), for {}",
            missing.blob.short(),
            shortage.describe(),
            shortage.pieces,
            shortage.of,
            bytes(shortage.bytes),
            span(shortage.lasts_ms)
        )
    };
    let mut lines: Vec<String> = transfer.missing.iter().map(line).collect();
    let more = (transfer.missing_blobs as usize).saturating_sub(lines.len());
    if more > 0 {
        lines.push(format!("and of {more} more blobs"));
    }
    lines
}
