//! Names the steps of a build for whoever watches it.

use groundswell_release::build::{BuildProgress, BuildStep};
use groundswell_release::observer::Meter;

pub(crate) fn report_progress(meter: &dyn Meter, at: BuildProgress) {
    if let BuildStep::Diff { left: Some(left), .. } = at.step {
        meter.set_deadline(left);
    }
    meter.set_bytes(&label(at), at.done, at.total);
}

fn label(at: BuildProgress) -> String {
    match at.step {
        BuildStep::Scan => "reading the new files".to_owned(),
        BuildStep::ScanFrom => format!("reading earlier version {}", at.number),
        BuildStep::Encrypt => "encrypting".to_owned(),
        BuildStep::Chunk => "writing chunks".to_owned(),
        BuildStep::Diff { left: None, .. } => format!("adding the weights to delta {}", at.number),
        BuildStep::Diff { quick: false, .. } => format!("making delta {}", at.number),
        BuildStep::Diff { quick: true, .. } => format!("making a quicker delta {} instead", at.number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fallback_has_its_own_label() {
        let steps =
            [false, true].map(|quick| BuildStep::Diff { quick, left: Some(std::time::Duration::ZERO) });
        let [best, quick] = steps.map(|step| label(BuildProgress { step, number: 1, done: 0, total: None }));
        assert_ne!(best, quick);
    }
}
