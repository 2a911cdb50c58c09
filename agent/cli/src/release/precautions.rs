//! What a build finds out before it begins: what the release would take away, carry by mistake, or be unable to start.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use groundswell_protocol::trust::plan::Plan;
use groundswell_release::build::PlatformTree;
use groundswell_release::contents::{Survey, programs};
use groundswell_release::definition::{Definition, DefinitionSource};
use groundswell_release::losses::Loss;
use groundswell_release::problem::Problem;

use super::build_args::BuildArgs;
use super::predecessors::Predecessors;

const UNBUILT: &str = "the release was not built";

pub(super) struct Precautions {
    /// What the builder asked to give up.
    pub(super) losses: BTreeSet<Loss>,
    pub(super) left_out: Vec<String>,
}

pub(super) fn take(
    args: &BuildArgs,
    (source, plan): (Option<&DefinitionSource>, &Plan),
    before: &Predecessors<'_>,
    warnings: &mut Vec<String>,
) -> Result<Precautions, Problem> {
    let definition = source.map(|source| &source.definition);
    if args.end_service && definition.is_some_and(Definition::has_process) {
        let why = "--end-service is given, and the definition still runs a program";
        return Err(Problem::usage(UNBUILT, why, "take out its `run`, `unit` or `image`, or the option"));
    }
    // These hold for publishing too, which may know of releases that are unknown here.
    let asked =
        [(Loss::Service, args.end_service), (Loss::Definition, args.no_definition || args.end_service)];
    let asked: BTreeSet<Loss> =
        asked.into_iter().filter_map(|(loss, is_asked)| is_asked.then_some(loss)).collect();
    let allowed = asked.iter().copied().chain(args.force.then_some(Loss::Encryption)).collect();
    let (lost, doubt) =
        before.check((source.map(|one| one.text.as_str()), args.encrypt), &allowed, UNBUILT)?;
    warnings.extend(lost.iter().map(|loss| loss.effect().to_owned()).chain(doubt));

    let mut findings = Vec::new();
    for PlatformTree { platform, path } in &args.trees {
        let files = OnceCell::new();
        let earlier = |path: &str, offset, bytes| {
            let files = files.get_or_init(|| before.holders.open_for(before.in_force.first()?, platform));
            files.as_ref()?.read_part(path, offset, bytes)
        };
        findings.extend(programs::check((path, platform), definition, plan, &earlier));
    }
    if let Some(fatal) = findings.iter().find(|finding| finding.is_fatal && !args.force) {
        return Err(Problem::refused(
            UNBUILT,
            &fatal.why,
            format!("{}; or --force if the machines can start it", fatal.todo),
        ));
    }
    warnings.extend(findings.iter().map(ToString::to_string));

    let survey = Survey::of(args.tree(), definition.is_some_and(Definition::is_settings));
    warnings.extend(survey.warnings(args.encrypt));
    Ok(Precautions { losses: &asked | &lost, left_out: survey.left_out })
}
