//! Writes a first definition from what a tree holds.

use std::io::{self, Read};
use std::path::Path;

use groundswell_delta::{ListedKind, ReadTree};
use toml::Value;

use crate::tree_files::Directory;

const OPTIONS: &str = r#"
# user = "www-data"              # without it, a user of its own that each machine creates
# read_only_root = true          # it can write only to $STATE_DIRECTORY, $CACHE_DIRECTORY, $LOGS_DIRECTORY and /tmp
# instances = { min = 1, max = 4 }

# [environment]
# DATA = "${STATE_DIRECTORY}/db" # it needs [state]

# [ports]                        # `from` lists applications and address ranges, or is "everyone"
# http = { address = 8080, opened_by = "program", from = ["web"] }
# http = { address = 8080, from = ["web"] }   # if it takes its socket from LISTEN_FDS: no request is lost at a switch

# [resources]
# memory = "256 MiB"
# memory_max = "1 GiB"
# cpu_max = 2

# [ready]                        # when a new version may take over; without this, after 200 ms
# http = "/health"

# [live]                         # it is restarted when this fails
# http = "/health"

# [scaling]                      # targets for each instance, within `instances`
# cpu = 0.5

# [needs]                        # components on the same machine, with their minimum versions
# db = "1.4"

# [state]                        # $STATE_DIRECTORY can be written, and is backed up
# restore_on_rollback = false

# [hooks]
"#;
const ALTERNATIVES_MAX: usize = 5;
const MAIN_NAMES: [&str; 6] = ["server", "start", "run", "main", "app", "index"];
const INTERPRETERS: [(&str, &str); 4] = [("py", "python3"), ("js", "node"), ("mjs", "node"), ("rb", "ruby")];

/// Returns the text of a commented `component.toml` for the files in `tree`.
pub fn for_tree(tree: &Path) -> io::Result<String> {
    let mut files = Vec::new();
    let mut programs = Vec::new();
    let mut listed = Directory::open_source(tree)?.list()?;
    // The likeliest program comes first: one with a usual name, near the top of the tree.
    listed.sort_by_key(|entry| {
        (!is_main(entry.path.as_str()), entry.path.as_str().matches('/').count(), entry.path.clone())
    });
    for entry in &listed {
        let path = entry.path.as_str();
        let is_foreign = path
            .split('/')
            .any(|part| part.starts_with('.') || ["node_modules", "site-packages", "vendor"].contains(&part));
        if is_foreign {
            continue;
        }
        let ListedKind::File { executable } = entry.kind else { continue };
        files.push(path);
        if executable && !path.contains(".so") && is_program(&tree.join(path)) {
            programs.push(format!("./{path}"));
        }
    }

    let migration = programs.extract_if(.., |program| program.contains("migrat")).next();
    let mut text = format!(
        "# How this component runs. It is signed with each release; `swell component check` checks it.\n\n{}\n",
        what_to_run(&files, &programs)
    );
    text.extend(
        programs.iter().skip(1).take(ALTERNATIVES_MAX).map(|other| format!("# or: run = [{other:?}]\n")),
    );
    Ok(format!("{text}{OPTIONS}# before_switch = [{:?}]\n", migration.as_deref().unwrap_or("./migrate")))
}

/// Guesses what the tree installs or runs, and returns the lines that say so.
fn what_to_run(files: &[&str], programs: &[String]) -> String {
    let ending =
        |suffix: &str| files.iter().copied().filter(|file| file.ends_with(suffix)).collect::<Vec<_>>();
    let run = |words: &[&str]| format!("run = {}", Value::from(words.to_vec()));
    let script = |(extension, interpreter): &(&str, &str)| {
        Some(run(&[interpreter, ending(&format!(".{extension}")).into_iter().find(|file| is_main(file))?]))
    };

    let packages = ending(".deb");
    if !packages.is_empty() {
        return format!(
            "packages = {}\n# unit = \"NAME.service\"        # the package's service, to restart and watch",
            Value::from(packages)
        );
    }
    if let Some(program) = programs.first() {
        return run(&[program]);
    }
    if let Some(image) = ending(".tar").first() {
        return format!("image = {}", Value::from(*image));
    }
    if let Some(jar) = ending(".jar").first() {
        return run(&["java", "-jar", jar]);
    }
    if !files.contains(&"index.html")
        && let Some(line) = INTERPRETERS.iter().find_map(script)
    {
        return line;
    }
    if files.contains(&"package.json") {
        return run(&["npm", "start"]);
    }
    "kind = \"application\"           # no program was found, so these are only files\n# run = [\"./server\"]"
        .to_owned()
}

fn is_main(file: &str) -> bool {
    Path::new(file).file_stem().is_some_and(|stem| MAIN_NAMES.iter().any(|name| stem == *name))
}

/// Returns whether the file begins like a binary or a script. Some file systems mark every file as executable.
fn is_program(file: &Path) -> bool {
    let mut head = [0; 4];
    std::fs::File::open(file).and_then(|mut file| file.read_exact(&mut head)).is_ok()
        && (head == *b"\x7fELF" || head.starts_with(b"#!"))
}
