use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use groundswell_api::calls::Platform;
use groundswell_release::observer::Unobserved;
use groundswell_release::problem::Problem;

use super::manager::{Kind, Manager};
use super::workspace::Workspace;
use super::{build_line, paths, root, versions};
use crate::{Project, Targets};

/// `put FILE TEXT` writes a file. `pack NAME VERSION [FIELDS]` makes a package's archive, so that no registry is needed.
const FUNCTIONS: &str = r#"
put() { mkdir -p "$(dirname "$1")"; printf '%s\n' "$2" > "$1"; }
pack() {
    put package/package.json "{\"name\":\"$1\",\"version\":\"$2.0.0\"$3}"
    printf '#!/usr/bin/env node\nconsole.log("%s")\n' "$1 $2" > package/index.js
    tar -czf "$1-$2.tgz" package
    rm -r package
}
"#;

/// A folder whose application is `web`.
struct Fixture {
    folder: tempfile::TempDir,
    trees: Cell<u32>,
}

impl Fixture {
    fn new(script: &str) -> Self {
        let fixture = Self { folder: tempfile::tempdir().unwrap(), trees: Cell::new(0) };
        fs::create_dir_all(fixture.web()).unwrap();
        shell(&fixture.top(), script);
        fixture
    }

    fn top(&self) -> PathBuf {
        self.folder.path().canonicalize().unwrap().join("top")
    }

    fn web(&self) -> PathBuf {
        self.top().join("web")
    }

    fn workspace(&self) -> Workspace {
        Workspace::find(&self.web()).unwrap()
    }

    fn deploy(&self, keys: &str) -> Result<PathBuf, Problem> {
        let definition = format!("run = ['node', '.']\nbuild.dependencies = 'node'\n{keys}");
        fs::write(self.web().join("component.toml"), definition).unwrap();
        self.trees.set(self.trees.get() + 1);
        let tree = self.top().with_file_name(self.trees.get().to_string());
        let mut targets = Targets { machines: vec![machine()], ..Targets::default() };
        targets.platforms.known.extend([machine().name()]);
        Project::open(&self.web(), None)?.make(
            "web",
            targets,
            &|_| tree.clone(),
            std::sync::Arc::new(Unobserved),
        )?;
        Ok(tree)
    }
}

fn machine() -> Platform {
    Platform {
        processor: "aarch64".to_owned(),
        glibc: Some(36),
        node: Some("20.11.1".to_owned()),
        ..Platform::default()
    }
}

fn shell(folder: &Path, script: &str) -> String {
    let output = Command::new("sh")
        .current_dir(folder)
        .arg("-ec")
        .arg(format!("{FUNCTIONS}{script}"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn ranges_mean_what_they_mean_to_npm() {
    for range in ["", "*", "20", "20.x", "v20.11.1", ">= 18 <21", "^18 || ^20.9", "18 - 20", "~20.11", "<=20"]
    {
        assert_eq!(versions::satisfies("20.11.1", range), Some(true), "{range}");
    }
    for range in ["20.10", "20.11.0", ">20", "18.x.x", ">=20.19 || 18"] {
        assert_eq!(versions::satisfies("20.11.1", range), Some(false), "{range}");
    }
    assert_eq!(versions::satisfies("20.11.1", "newest"), None);
}

#[test]
fn engines_bind_and_a_version_file_warns() {
    let check = |script: &str| versions::check(&Fixture::new(script).workspace(), &[machine()], "a machine");
    assert!(check(r#"put web/package.json '{"engines":{"node":">=22"}}'"#).is_err());
    assert_eq!(check(r#"put web/package.json '{"engines":{"node":"20.9.0"}}'"#).unwrap().len(), 1);
    assert_eq!(check("put web/.nvmrc v22").unwrap().len(), 1);
    assert!(check("put web/.nvmrc lts/iron").unwrap().is_empty());
    assert!(check("put web/.nvmrc lts/lithium").unwrap()[0].contains("asks for Node 26"));
}

#[test]
fn the_manager_is_the_declared_one_or_that_of_the_lock_file() {
    let fixture = Fixture::new("put web/yarn.lock '  version: 6'");
    let manager = || Manager::of(&fixture.workspace());
    assert_eq!(manager().unwrap().kind, Kind::Berry);

    shell(&fixture.web(), "touch pnpm-lock.yaml");
    assert_eq!(manager().unwrap().warnings(&fixture.workspace()).len(), 1);
    shell(&fixture.web(), r#"put package.json '{"packageManager":"pnpm@9.1.0+sha512.00"}'"#);
    assert_eq!(manager().unwrap().range, "9.1.0");
    shell(&fixture.web(), "rm pnpm-lock.yaml");
    assert!(manager().is_err());
}

#[test]
fn siblings_are_built_in_the_order_of_their_needs() {
    let fixture = Fixture::new(
        r#"put pnpm-workspace.yaml 'packages: [web, "libs/**", "!**/old/**"]'
        put web/package.json '{"dependencies":{"a":"workspace:*"}}'
        put libs/a/package.json '{"name":"a","scripts":{"build":":"},"devDependencies":{"b":"*"}}'
        put libs/x/b/package.json '{"name":"b","scripts":{"build":":"}}'
        put libs/old/package.json {}"#,
    );
    let expected = "(cd ../libs/x/b && pnpm run build) && (cd ../libs/a && pnpm run build) && pnpm run build";
    assert_eq!(build_line(&fixture.web(), "build"), expected);
    assert_eq!(root(&fixture.web()), fixture.top());
    assert_ne!(root(&fixture.top().join("libs/old")), fixture.top());
}

#[test]
fn yarn_1_may_not_choose_a_version_for_a_member() {
    let fixture = Fixture::new(
        r#"put package.json '{"workspaces":["web"]}'
        put web/package.json '{"dependencies":{"@a/b":"^2"}}'
        put yarn.lock '"@a/b@^1":'"#,
    );
    let check = || Manager::of(&fixture.workspace()).unwrap().check_lock(&fixture.workspace());
    assert!(check().is_err());
    shell(&fixture.top(), r#"put yarn.lock '"@a/b@^1", "@a/b@^2":'"#);
    check().unwrap();
}

#[test]
#[ignore = "needs package managers"]
fn every_node_manager_gives_a_member_its_siblings_and_tools() {
    for install in [
        "sed -i s/workspace:// web/package.json; npm install --no-audit",
        "sed -i s/workspace:// web/package.json; yarn install",
        "put pnpm-workspace.yaml 'packages: [web, lib]'; pnpm install",
        "bun install",
    ] {
        let fixture = Fixture::new(
            r#"pack dep 1; pack dep 2; pack linter 1; pack tool 1 ',"bin":{"migrator":"index.js"}'
            put package.json '{"private":true,"workspaces":["web","lib"]}'
            put lib/package.json '{"name":"lib","version":"1.0.0","scripts":{"build":"cp source.js index.js"},
                "dependencies":{"dep":"file:../dep-1.tgz"}}'
            put lib/source.js 'require("dep")'
            put web/package.json '{"name":"web","version":"1.0.0","scripts":{"build":"migrator"},
                "dependencies":{"lib":"workspace:*","dep":"file:../dep-2.tgz"},
                "devDependencies":{"tool":"file:../tool-1.tgz","linter":"file:../linter-1.tgz"}}'
            put web/index.js 'require("lib"); require("dep")'"#,
        );
        shell(&fixture.top(), &format!("{install}; rm -rf node_modules */node_modules"));
        let keys = format!(
            "build.command = '{}'\nhooks.migrate = ['migrator']",
            build_line(&fixture.web(), "build")
        );
        let tree = fixture.deploy(&keys).unwrap();
        assert_eq!(shell(&tree, "node .; node_modules/.bin/migrator"), "dep 1\ndep 2\ntool 1\n", "{install}");
        assert_eq!(shell(&tree, "find . -name 'linter*' -o -lname '/*'"), "", "{install}");
        for path in paths::files_below(&tree, &|_| false).unwrap() {
            assert!(path.canonicalize().unwrap().starts_with(&tree), "{}", path.display());
        }

        shell(
            &fixture.web(),
            "sed -i s/dep-2/dep-1/ package.json; sed -i 's/\"linter\"/\"other\"/' package.json",
        );
        // Yarn 1 has a test of its own, since it does not notice.
        if !install.contains("yarn") {
            assert!(fixture.deploy("").is_err(), "{install}");
        }
    }
}

#[test]
#[ignore = "needs package managers"]
fn node_packages_are_installed_once_and_scripts_see_each_change() {
    let fixture = Fixture::new(
        r#"cd web; pack dep 1 ',"scripts":{"postinstall":"date +%N > when"}'; pack extra 1; put schema first
        put package.json '{"dependencies":{"dep":"file:dep-1.tgz"},"scripts":{"prepare":"false",
            "postinstall":"husky && mkdir -p node_modules/.client && cp schema node_modules/.client && cp schema made"}}'"#,
    );
    let keys = "build.add = ['./extra-1.tgz']";
    let installed = shell(&fixture.deploy(keys).unwrap(), "cat node_modules/dep/when");
    shell(&fixture.web(), "put schema second");
    let tree = fixture.deploy(keys).unwrap();
    assert_eq!(shell(&tree, "cat node_modules/dep/when"), installed);
    assert_eq!(
        shell(&tree, "cat made node_modules/.client/schema; node node_modules/extra"),
        "second\nsecond\nextra 1\n"
    );
}

#[test]
#[ignore = "needs package managers"]
fn a_node_script_that_works_only_once_gets_fresh_packages() {
    let fixture = Fixture::new(
        r#"put web/src/index.js ''
        put web/package.json '{"scripts":{"postinstall":"mkdir -p node_modules && ln -sT ../src node_modules/app"}}'"#,
    );
    for _ in 0..2 {
        assert!(fixture.deploy("").unwrap().join("node_modules/app/index.js").exists());
    }
}

#[test]
#[ignore = "needs package managers"]
fn native_node_code_is_the_machines_or_refused() {
    let fixture = Fixture::new(
        r#"cd web; pack arm 1 ',"cpu":["arm64"]'; pack intel 1 ',"cpu":["x64"]'
        put package.json '{"optionalDependencies":{"arm":"file:arm-1.tgz","intel":"file:intel-1.tgz"}}'"#,
    );
    assert_eq!(shell(&fixture.deploy("").unwrap(), "ls node_modules"), "arm\n");
    shell(&fixture.web(), "put own/build/Release/addon.node other");
    assert!(fixture.deploy("").unwrap_err().why.contains("native code"));
}

#[test]
#[ignore = "needs package managers"]
fn a_script_that_edits_a_package_never_sees_its_earlier_edit() {
    for install in ["npm install --no-audit", "yarn install"] {
        let fixture = Fixture::new(
            r#"cd web; pack dep 1; put word early
            put fix.sh 'sed -i "s/dep 1/$(cat word)/" node_modules/dep/index.js'
            put package.json '{"dependencies":{"dep":"file:./dep-1.tgz"},"scripts":{"postinstall":"sh fix.sh"}}'"#,
        );
        shell(&fixture.web(), install);
        for word in ["first", "second"] {
            shell(&fixture.web(), &format!("put word {word}"));
            let tree = fixture.deploy("build.command = 'node node_modules/dep > built'").unwrap();
            assert_eq!(
                shell(&tree, "cat built; node node_modules/dep"),
                format!("{word}\n{word}\n"),
                "{install}"
            );
        }
    }
}

#[test]
#[ignore = "needs package managers"]
fn a_build_gets_todays_copy_of_a_local_package() {
    let fixture = Fixture::new(
        r#"cd web; put lib/package.json '{"name":"lib","version":"1.0.0"}'; put lib/word early
        put package.json '{"dependencies":{"lib":"file:./lib"}}'; yarn install"#,
    );
    for word in ["first", "second"] {
        shell(&fixture.web(), &format!("put lib/word {word}"));
        let tree = fixture.deploy("build.command = 'cp node_modules/lib/word built'").unwrap();
        assert_eq!(shell(&tree, "cat built").trim(), word);
    }
}
