//! Finds how a Node project migrates its database.

use super::package::Package;
use super::scripts::{resolve, resolve_script};
use crate::files::read_or_empty;
use crate::recognition::Recognised;
use crate::recognition::shell::{self, Step};
use crate::recognition::sources::mentions;

const SCRIPTS: [&str; 8] = [
    "migrate:deploy",
    "db:migrate:deploy",
    "migrate:prod",
    "db:deploy",
    "migrate",
    "db:migrate",
    "migration:run",
    "migrate:latest",
];
/// A script with one of these words may drop data, ask questions, or write new migrations.
const FOR_DEVELOPERS: [&str; 10] =
    ["dev", "reset", "push", "drop", "fresh", "undo", "rollback", "seed", "make", "wrangler"];

/// Sets the migration. `release` is that process of a Procfile.
pub(super) fn apply(package: &Package<'_>, release: &[Step], found: &mut Recognised) {
    let mut steps = resolve(package, release).steps;
    if steps.is_empty() {
        steps = migration_script(package, found);
    }
    let build = package.build_text();
    let has_schema = package.has("prisma/schema.prisma") || package.has("prisma/schema");
    if has_schema && package.uses("prisma") {
        if steps.is_empty() && package.has("prisma/migrations") {
            steps = shell::parse("prisma migrate deploy");
        }
        if steps.is_empty() {
            found.note("Prisma has no migrations here, so its tables must exist already");
        }
        if read_or_empty(package.folder, "prisma/schema.prisma").contains("\"sqlite\"") {
            found.note("its SQLite file would be read-only on the machines: name it in `project_files` of [state], or use a database server");
        }
    }
    if mentions(&build, &["migrate", "db push"]) {
        found.note("its build script seems to change the database, which then happens from this computer, before signing");
    }
    if !steps.is_empty() {
        found.migrate = Some(shell::command(&steps));
    }
}

fn migration_script(package: &Package<'_>, found: &mut Recognised) -> Vec<Step> {
    for name in SCRIPTS.into_iter().filter(|name| package.script(name).is_some()) {
        let mut resolved = resolve_script(package, name);
        resolved.steps.retain(|step| !step.is_any(&["prisma generate"]));
        if shell::join(&resolved.steps).split([' ', ':']).any(|word| FOR_DEVELOPERS.contains(&word)) {
            found.note(format!(
                "the script `{name}` seems to be for development, so the machines do not run it"
            ));
            continue;
        }
        for line in resolved.build {
            found.build.add_step(line);
        }
        return resolved.steps;
    }
    Vec::new()
}
