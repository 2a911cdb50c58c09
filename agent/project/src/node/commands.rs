//! Reads the commands that the machines run, to find the development packages that those need.

use std::collections::BTreeSet;
use std::path::Path;

use groundswell_release::definition::{Definition, Runs};

use super::package::{DEVELOPMENT, Package};
use super::workspace::Workspace;
use crate::files::{read_or_empty, readable_entries};

/// Programs that start no tool which their arguments do not name.
const PLAIN_PROGRAMS: [&str; 3] = ["node", "next", "cd"];
/// Words that may come before a program.
const PREFIXES: [&str; 4] = ["sh", "bash", "exec", "env"];
/// Tools that compile TypeScript, with its types, when they start.
const COMPILERS: [&str; 5] = ["tsc", "ts-node", "nest", "typeorm-ts-node-commonjs", "typeorm-ts-node-esm"];

#[derive(Default)]
pub(super) struct Commands {
    /// All words of the commands, and of the scripts that they call.
    words: BTreeSet<String>,
    /// The first word of each step.
    programs: BTreeSet<String>,
    /// What the files that they name import, and the settings of their tools.
    imports: BTreeSet<String>,
}

impl Commands {
    pub(super) fn of(definition: &Definition, workspace: &Workspace) -> Self {
        let mut commands = Self::default();
        let mut lines: Vec<String> = definition
            .hooks
            .commands
            .values()
            .chain(definition.tasks.values())
            .map(|words| words.join(" "))
            .collect();
        if let Runs::Program(words) = &definition.runs {
            lines.push(words.join(" "));
        }
        for process in definition.processes.values() {
            lines.extend(process.definition.runs.command().map(|words| words.join(" ")));
        }
        lines.extend(definition.environment.get("NODE_OPTIONS").map(|options| format!("node {options}")));

        let mut seen = BTreeSet::new();
        while let Some(line) = lines.pop() {
            if seen.insert(line.clone()) {
                for step in line.split(['&', '|', ';', '\n', '(', ')', '`']) {
                    lines.extend(commands.read_step(step, workspace));
                }
            }
        }
        commands.read_files(&workspace.application.folder);
        commands
    }

    /// Notes the words of one step, and returns the scripts that it calls.
    fn read_step(&mut self, step: &str, workspace: &Workspace) -> Vec<String> {
        let is_program =
            |word: &&str| !PREFIXES.contains(word) && !word.starts_with('-') && !word.contains('=');
        self.programs.extend(step.split_whitespace().find(is_program).map(str::to_owned));
        let words: Vec<&str> =
            step.split([' ', '\t', '=', '"', '\'']).filter(|word| !word.is_empty()).collect();
        let calls_scripts =
            words.iter().any(|word| ["npm", "pnpm", "yarn", "bun", "--run", "run-s", "run-p"].contains(word));

        let application = &workspace.application;
        let mut called = Vec::new();
        for word in words {
            let name = word.rsplit("node_modules/").next().unwrap_or(word);
            self.words.insert(name.trim_start_matches(".bin/").to_owned());
            self.programs.extend(name.strip_prefix(".bin/").map(str::to_owned));
            if calls_scripts {
                for package in workspace.involved() {
                    for prefix in ["pre", "", "post"] {
                        called.extend(package.script(&format!("{prefix}{word}")).map(str::to_owned));
                    }
                }
            }
            let text = project_file(&application.folder, word);
            if word.ends_with(".sh")
                || text.lines().next().is_some_and(|line| line.starts_with("#!") && line.ends_with("sh"))
            {
                called.push(text);
            }
            if word == "seed" {
                called.extend(application.manifest["prisma"]["seed"].as_str().map(str::to_owned));
            }
        }
        called
    }

    fn read_files(&mut self, folder: &Path) {
        let mut names = self.words.clone();
        for entry in readable_entries(folder) {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !self.words.iter().any(|tool| is_settings_of(tool, &name)) {
                continue;
            }
            match name.as_str() {
                "next.config.ts" => self.imports.extend(["typescript".to_owned()]),
                "knexfile.ts" => self.words.extend(["ts-node".to_owned()]),
                _ => {}
            }
            names.insert(name);
        }
        for name in names {
            self.imports.extend(imports(&project_file(folder, &name)));
        }
    }

    fn names(&self, package: &str) -> bool {
        let is_for_compiler =
            package == "typescript" || package == "ts-node" || package.starts_with("@types/");
        if is_for_compiler && COMPILERS.iter().any(|compiler| mentions(&self.words, compiler)) {
            return true;
        }
        mentions(&self.words, package) || mentions(&self.imports, package)
    }

    /// Returns whether a development package may be needed. Which programs it has is known only once it is installed.
    pub(super) fn may_need_tools(&self, workspace: &Workspace) -> bool {
        if self.programs.iter().any(|program| !PLAIN_PROGRAMS.contains(&program.as_str())) {
            return true;
        }
        workspace
            .involved()
            .into_iter()
            .flat_map(|package| package.table(DEVELOPMENT))
            .any(|(name, _)| self.names(name))
    }

    /// Returns whether the machines need the development package that is installed as `name`.
    pub(super) fn need(&self, name: &str, package: &Package) -> bool {
        self.names(name) || package.programs().iter().any(|(program, _)| self.words.contains(program))
    }

    /// Warns of a command that calls a manager, which does not come with Node.
    pub(super) fn manager_warning(&self, tree: &Path) -> Option<String> {
        let mut called = ["pnpm", "yarn", "bun"].into_iter().filter(|name| self.programs.contains(*name));
        let name = called.find(|name| !tree.join("node_modules/.bin").join(name).exists())?;
        Some(format!(
            "the machines need their own {name}, since a command calls it: install it there, or call the script's program directly"
        ))
    }
}

fn project_file(folder: &Path, name: &str) -> String {
    if name.starts_with('/') || name.contains("node_modules/") || !folder.join(name).is_file() {
        return String::new();
    }
    read_or_empty(folder, name)
}

/// Returns whether a word is the package, or a file in it such as `dotenv/config`.
fn mentions(words: &BTreeSet<String>, package: &str) -> bool {
    words.iter().any(|word| Path::new(word).starts_with(package))
}

/// Returns whether a file is named like `drizzle.config.ts`, `knexfile.js` or `.sequelizerc`.
fn is_settings_of(tool: &str, file: &str) -> bool {
    let tool = tool.trim_end_matches("-kit").trim_end_matches("-cli");
    let Some(rest) = file.trim_start_matches('.').strip_prefix(tool) else { return false };
    [".config.", "file.", "rc"].iter().any(|start| rest.starts_with(start))
}

/// Returns what a script imports when it is loaded. `import()` is left out, since servers load development tools so.
fn imports(script: &str) -> Vec<String> {
    let pieces: Vec<&str> = script.split(['"', '\'']).collect();
    let is_import =
        |before: &str| ["from", "import", "require("].iter().any(|end| before.trim_end().ends_with(end));
    pieces.windows(2).filter(|pair| is_import(pair[0])).map(|pair| pair[1].to_owned()).collect()
}
