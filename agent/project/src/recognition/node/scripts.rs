//! Turns the scripts of a `package.json` into commands for the machines, which have no package manager, and on which
//! the files are read-only.

use super::package::Package;
use crate::node::build_line;
use crate::recognition::shell::{self, Step};

pub(super) const MANAGERS: [&str; 4] = ["npm", "pnpm", "yarn", "bun"];
/// Commands that write into the project.
const BUILDERS: [&str; 26] = [
    "tsc",
    "tsc-alias",
    "tsup",
    "babel",
    "swc",
    "esbuild",
    "webpack",
    "rollup",
    "gulp",
    "sass",
    "node-sass",
    "postcss",
    "tailwindcss",
    "rimraf",
    "copyfiles",
    "eslint",
    "next build",
    "nuxt build",
    "nuxi build",
    "nest build",
    "vite build",
    "astro build",
    "remix build",
    "ng build",
    "react-scripts build",
    "prisma generate",
];
/// With these options a manager runs the script of another package.
const ELSEWHERE: [&str; 9] =
    ["--prefix", "--workspace", "--workspaces", "-w", "--filter", "-F", "-C", "--cwd", "-r"];

/// A command in which the calls of scripts are replaced by those scripts.
#[derive(Default)]
pub(super) struct Resolved {
    /// What is left for the machines.
    pub(super) steps: Vec<Step>,
    /// The lines that belong in the build.
    pub(super) build: Vec<String>,
    /// The scripts that were replaced.
    pub(super) scripts: Vec<String>,
    /// Those that are being replaced, since a script may call itself.
    open: Vec<String>,
    /// A `cd` has left the package's folder, and so its scripts.
    is_elsewhere: bool,
}

/// A step like `npm run serve -- --quiet`.
struct Call {
    script: String,
    arguments: Vec<String>,
}

pub(super) fn resolve(package: &Package<'_>, steps: &[Step]) -> Resolved {
    let mut resolved = Resolved::default();
    resolved.add_all(package, steps.to_vec(), true);
    resolved
}

pub(super) fn resolve_script(package: &Package<'_>, name: &str) -> Resolved {
    resolve(package, &shell::parse(&format!("npm run {name}")))
}

impl Resolved {
    /// Adds steps. `ends_command` says that nothing follows them, so that the last is the program itself.
    fn add_all(&mut self, package: &Package<'_>, steps: Vec<Step>, ends_command: bool) {
        let count = steps.len();
        for (index, step) in steps.into_iter().enumerate() {
            self.add(package, step, ends_command && index + 1 == count);
        }
    }

    fn add(&mut self, package: &Package<'_>, mut step: Step, is_last: bool) {
        self.is_elsewhere |= step.program() == "cd";
        if self.is_elsewhere || step.is_compound {
            self.steps.push(step);
            return;
        }
        if is_install(&step) {
            return;
        }
        if let Some(calls) = sequence_of(package, &step) {
            self.add_all(package, calls, is_last);
            return;
        }
        if let Some(call) = call_of(package, &step) {
            self.add_call(package, step, &call, is_last);
            return;
        }

        remove_launcher(package, &mut step);
        remove_development_aids(package, &mut step);
        if !is_last && writes_into_project(&step) {
            self.build.push(step.text());
        } else {
            self.steps.push(step);
        }
    }

    fn add_call(&mut self, package: &Package<'_>, step: Step, call: &Call, is_last: bool) {
        let name = &call.script;
        if self.open.contains(name) {
            self.steps.push(step);
            return;
        }
        if !is_last && name.split([':', '-']).any(|part| ["build", "compile", "generate"].contains(&part)) {
            self.build.push(build_line(package.folder, name));
            return;
        }

        self.open.push(name.clone());
        self.add_script(package, &format!("pre{name}"), &step, &[], false);
        self.add_script(package, name, &step, &call.arguments, is_last);
        // What follows a server would run only after its end, and would keep signals from it.
        if !is_last || name.contains("migrat") {
            self.add_script(package, &format!("post{name}"), &step, &[], false);
        }
        self.open.pop();
    }

    fn add_script(
        &mut self,
        package: &Package<'_>,
        name: &str,
        caller: &Step,
        arguments: &[String],
        is_last: bool,
    ) {
        let Some(line) = package.script(name) else { return };
        self.scripts.push(name.to_owned());
        let mut steps = shell::parse(&format!("{line} {}", arguments.join(" ")));
        // Each script has its own shell, whose folder does not outlast it.
        if !is_last && steps.iter().any(|step| step.program() == "cd") {
            steps = vec![Step::compound(&shell::join(&steps))];
        }
        for step in &mut steps {
            if !step.is_compound {
                step.variables = [caller.variables.as_slice(), step.variables.as_slice()].concat();
            } else if !caller.variables.is_empty() {
                *step = Step::compound(&format!("export {}; {}", caller.variables.join(" "), step.text()));
            }
        }
        if let Some(last) = steps.last_mut() {
            last.may_fail = caller.may_fail;
        }
        self.add_all(package, steps, is_last);
    }
}

fn is_install(step: &Step) -> bool {
    let has_only_options = step.words.iter().skip(2).all(|word| word.starts_with('-'));
    step.is_any(&MANAGERS) && ["", "install", "i", "ci"].contains(&step.word(1)) && has_only_options
}

fn goes_elsewhere(step: &Step) -> bool {
    let mut own_words = step.words.iter().take_while(|word| *word != "--");
    own_words.any(|word| ELSEWHERE.contains(&word.split('=').next().unwrap_or_default()))
}

fn call_of(package: &Package<'_>, step: &Step) -> Option<Call> {
    if !(step.is_any(&MANAGERS) || step.is_any(&["node --run"])) || goes_elsewhere(step) {
        return None;
    }
    let mut rest = step
        .words
        .iter()
        .skip(1)
        .skip_while(|word| word.starts_with('-') || ["run", "run-script"].contains(&word.as_str()));
    let script = rest.next()?.clone();
    package.script(&script)?;

    let mut arguments: Vec<String> = rest.cloned().collect();
    if let Some(index) = arguments.iter().position(|word| word == "--") {
        arguments.drain(..=index);
    } else if step.program() == "npm" {
        // npm keeps the options before `--` for itself.
        arguments.retain(|word| !word.starts_with('-'));
    }
    Some(Call { script, arguments })
}

/// Returns the calls that a step like `run-s build serve` makes.
fn sequence_of(package: &Package<'_>, step: &Step) -> Option<Vec<Step>> {
    if !step.is_any(&["run-s", "npm-run-all"]) {
        return None;
    }
    let mut calls = Vec::new();
    for name in step.words.iter().skip(1).filter(|word| *word != "-s") {
        package.script(name)?;
        calls.push(Step { words: shell::words(&format!("npm run {name}")), ..step.clone() });
    }
    Some(calls)
}

/// Removes `npx` and its kin, since the packages' programs are on `PATH`.
fn remove_launcher(package: &Package<'_>, step: &mut Step) {
    let names_a_package = package.uses(step.word(1)) || ["node", "tsc"].contains(&step.word(1));
    if step.is_any(&["npm exec", "pnpm exec", "yarn exec", "yarn run"]) && !goes_elsewhere(step) {
        step.skip_words(2);
    } else if step.is_any(&["npx", "pnpx", "bunx"]) || (step.is_any(&MANAGERS) && names_a_package) {
        step.skip_words(1);
    }
    while ["--", "-y", "--yes", "--no-install"].contains(&step.word(0)) {
        step.skip_words(1);
    }
}

/// Removes watchers and supervisors, a port of the script's own, and `.env` files, which no release has.
fn remove_development_aids(package: &Package<'_>, step: &mut Step) {
    step.variables.retain(|variable| !variable.starts_with("PORT="));
    let is_script = |word: &&String| {
        [".js", ".mjs", ".cjs", ".ts", "bin/www"].iter().any(|ending| word.ends_with(ending))
    };
    if step.is_any(&["nodemon", "pm2 start", "forever start"])
        && let Some(file) = step.words.last().filter(is_script).cloned()
        && step.words.iter().all(|word| !word.starts_with('-') && !word.contains("config"))
    {
        step.words = vec![interpreter(package, &file).to_owned(), file];
    }
    if step.is_any(&["tsx watch"]) {
        step.words.remove(1);
    }
    if step.is_any(&["node", "tsx"]) {
        step.remove_option("--env-file");
        step.words.retain(|word| word != "--watch" && !word.starts_with("--inspect"));
    }
    if step.is_any(&["next start", "nuxt start"]) {
        for option in ["-p", "--port"] {
            step.remove_option(option);
        }
    }
}

/// Returns the program that runs a file of the package.
pub(super) fn interpreter(package: &Package<'_>, file: &str) -> &'static str {
    if !file.ends_with(".ts") {
        return "node";
    }
    ["tsx", "ts-node"].into_iter().find(|tool| package.uses(tool)).unwrap_or("node")
}

pub(super) fn writes_into_project(step: &Step) -> bool {
    let names_outside =
        step.words.iter().any(|word| word.trim_start_matches(['"', '\'']).starts_with(['/', '~', '$']));
    if names_outside {
        return false;
    }
    let runs_build_file = step.is_any(&["node", "tsx"])
        && step.word(1).rsplit('/').next().is_some_and(|name| name.starts_with("build."));
    runs_build_file || step.is_any(&BUILDERS) || step.is_any(&["cp", "mkdir -p"])
}
