//! Tests the offline commands with the real binary and real files. Bad input must give a clear error and the right exit
//! code.

use groundswell_protocol::version::AgentVersion;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

use crate::support::{SWELL, Workspace};

const BAD_INPUT: i32 = 3;
const NOT_FOUND: i32 = 4;
const UNREACHABLE: i32 = 5;
const REFUSED: i32 = 6;
const USAGE: i32 = 2;

impl Workspace {
    /// For arguments with spaces in them.
    fn run_words(&self, words: &[&str]) -> Output {
        self.command("").args(words).output().expect("swell runs")
    }

    /// Runs a command that must fail without changing any file. Returns its standard error.
    fn fails(&self, command_line: &str, code: i32) -> String {
        let before = self.listing();
        let output = self.run(command_line);
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{command_line}: {message}");
        assert!(output.stdout.is_empty(), "{command_line} answered although it failed");
        assert!(!message.contains("panicked"), "{command_line}: {message}");
        assert_eq!(self.listing(), before, "{command_line} left something behind");
        message
    }

    /// Like [`Self::fails`], and requires the `error:` and `hint:` format.
    fn fails_clearly(&self, command_line: &str, code: i32) -> String {
        let message = self.fails(command_line, code);
        assert!(
            message.starts_with("error: ") && message.contains("\n  hint: "),
            "{command_line}: {message}"
        );
        message
    }

    /// Every path in the workspace, with its contents.
    fn listing(&self) -> Vec<(PathBuf, Option<Vec<u8>>)> {
        let mut found = Vec::new();
        let mut left = vec![self.path("")];
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(directory).expect("list") {
                let path = entry.expect("entry").path();
                if path.is_dir() {
                    left.push(path.clone());
                    found.push((path, None));
                } else {
                    let bytes = fs::read(&path).ok();
                    found.push((path, bytes));
                }
            }
        }
        found.sort();
        found
    }

    fn tree(&self, name: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.join("bin")).expect("mkdir");
        let mut bytes: Vec<u8> =
            (0..50_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
        bytes[5..5 + name.len()].copy_from_slice(name.as_bytes());
        fs::write(path.join("bin/server"), bytes).expect("write");
    }

    /// A fleet with one enrolled node, and the trees of two versions.
    fn ready() -> Self {
        let workspace = Self::new();
        workspace.json("fleet init --name shop");
        let node = workspace.json("identity --data node");
        // As in an upgraded fleet, so that a release's own minimum version shows.
        let needs = AgentVersion::PREVIOUS;
        workspace
            .json(&format!("fleet enrol {} --labels zone=rack-7 --needs-agent {needs}", text(&node["node"])));
        workspace.tree("one");
        workspace.tree("two");
        workspace
    }
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

fn write(path: &Path, bytes: impl AsRef<[u8]>) {
    fs::write(path, bytes).expect("write");
    fs::set_permissions(path, Permissions::from_mode(0o600)).expect("chmod");
}

#[test]
fn new_fleet_can_build_and_sign_a_release() {
    let workspace = Workspace::ready();
    let shown = workspace.json("fleet show");
    assert_eq!((&shown["name"], &shown["policy"], &shown["census"]), (&"shop".into(), &1.into(), &1.into()));
    assert_eq!(shown["nodes"][0]["zone"], "rack-7");
    assert_eq!(
        fs::metadata(workspace.path("fleet/keys/root.key")).expect("key").permissions().mode() & 0o777,
        0o600
    );

    workspace.json("release build --component web --release-version 1.0.0 --tree one");
    let built = workspace.json(
        "release build --component web --release-version 1.1.0 --tree two --from web-1.0.0.release --note fix",
    );
    assert_eq!(built["sequence"], 2);
    let delta = built["deltas"][0]["bytes"].as_u64().expect("a delta");
    assert!(delta < built["full_bytes"].as_u64().expect("bytes") / 10, "{delta} bytes");

    let before = workspace.json("release show web-1.1.0.release");
    assert_eq!(before["signatures"]["valid"], Value::Array(Vec::new()));
    let signed = workspace.json("release sign web-1.1.0.release --key fleet/keys/release.key");
    assert_eq!((&signed["enough"], &signed["review"]["members"]), (&true.into(), &1.into()));
    let after = workspace.json("release show web-1.1.0.release");
    assert_eq!(after["signatures"]["valid"].as_array().map(Vec::len), Some(1));
    assert_eq!(after["rollout"], built["rollout"], "signing does not change what is signed");

    let human = workspace.run("release show web-1.1.0.release");
    let human = String::from_utf8(human.stdout).expect("text");
    for command_line in
        ["web 1.1.0, sequence 2", "note      fix", "1 of 1 release keys", "version 1: 1 machine, 1 voter;"]
    {
        assert!(human.contains(command_line), "{command_line:?} is missing in:\n{human}");
    }
    assert!(!human.contains('\u{1b}'), "no colour into a pipe");
}

#[test]
fn several_signers_sign_one_after_the_other() {
    let workspace = Workspace::new();
    workspace.json("fleet init --name shop --threshold release=2 --keys release=3");
    let node = text(&workspace.json("identity --data node")["peer"]);
    workspace.json(&format!("fleet enrol {node}"));
    workspace.tree("one");
    workspace.json("release build --component web --release-version 1.0.0 --tree one");
    let first = workspace.json("release sign web-1.0.0.release --key fleet/keys/release.key");
    assert_eq!(first["enough"], false);
    let message =
        workspace.fails_clearly("release publish web-1.0.0.release --socket nowhere.sock", UNREACHABLE);
    assert!(message.contains("nowhere.sock"), "{message}");
    let second = workspace.json("release sign web-1.0.0.release --key fleet/keys/release-3.key");
    assert_eq!(second["enough"], true);
}

#[test]
fn a_release_has_enough_signatures_only_with_its_approvals() {
    let workspace = Workspace::ready();
    let limit = |key: &Value| {
        write(
            &workspace.path("limits.toml"),
            format!("[[approvals]]\nname = \"scan\"\nkeys = [{}]\n", key["key"]),
        );
    };
    limit(&workspace.json("fleet key fleet/keys/release.key"));
    let message = workspace.fails_clearly("fleet rotate --limits limits.toml", USAGE);
    assert!(message.contains("one signature would count for both"), "{message}");

    let scanner = workspace.json("fleet key --new scan.key");
    assert!(!workspace.run("fleet key --new scan.key").status.success());
    assert_eq!(workspace.json("fleet key scan.key"), scanner, "it was not replaced");
    limit(&scanner);
    workspace.json("fleet rotate --limits limits.toml");
    workspace.json("release build --component web --release-version 1 --tree one --out r");
    assert_eq!(workspace.json("release sign r --key fleet/keys/release.key")["enough"], false);
    assert_eq!(workspace.json("release sign r --key scan.key")["enough"], true);
}

#[test]
fn locked_keys_sign_only_with_their_passphrase() {
    let workspace = Workspace::ready();
    write(&workspace.path("right"), "two words\r\n");
    write(&workspace.path("wrong"), "other words\n");
    std::os::unix::fs::symlink("fleet/keys/release.key", workspace.path("link.key")).expect("a link");
    workspace.json("fleet passphrase link.key --new-passphrase-file right");
    workspace.json("release build --component web --release-version 1 --tree one --out r");
    let sign = "release sign r --key fleet/keys/release.key";
    assert!(!workspace.run(sign).status.success());
    workspace.fails_clearly(&format!("{sign} --passphrase-file wrong"), BAD_INPUT);
    assert_eq!(workspace.json(&format!("{sign} --passphrase-file right"))["enough"], true);
}

#[test]
fn truncated_weights_are_built_only_with_their_own_consent() {
    let workspace = Workspace::ready();
    fs::write(workspace.path("two/model"), b"GGUF\x03\0\0\0\x01").unwrap();
    let build = "release build --component web --release-version 2 --tree two --out r";
    assert!(workspace.fails_clearly(build, BAD_INPUT).contains("truncated"));
    let refusal = workspace.fails_clearly(&format!("{build} --force"), BAD_INPUT);
    assert!(refusal.contains("--accept truncated-weights"), "{refusal}");
    assert!(workspace.json(&format!("{build} --accept truncated-weights")).to_string().contains("truncated"));
}

#[test]
fn timed_out_delta_is_skipped_and_cleaned_up() {
    let workspace = Workspace::ready();
    let built = workspace.json(
        "release build --component web --release-version 2 --tree two --from one --out r --delta-seconds 0",
    );
    assert!(text(&built["deltas"][0]["why_none"]).contains("--delta-seconds"), "{built}");
    assert!(!workspace.path("r/delta.part").exists());
    assert_eq!(workspace.json("release sign r --key fleet/keys/release.key")["enough"], true);
}

#[test]
fn nothing_is_writable_for_everybody_under_umask_0() {
    let workspace = Workspace::ready();
    let script = "umask 0; \"$0\" release build --component web --release-version 1 --tree one --out r";
    let built = Command::new("sh")
        .args(["-c", script, SWELL])
        .env_remove("SWELL_SOCKET")
        .current_dir(workspace.path(""))
        .output();
    assert!(built.expect("sh runs").status.success());
    for (path, _) in workspace.listing().iter().filter(|(path, _)| path.starts_with(workspace.path("r"))) {
        assert_eq!(path.metadata().expect("it is there").permissions().mode() & 0o002, 0, "{path:?}");
    }
}

#[test]
fn nodes_can_be_enrolled_relabelled_and_retired() {
    let workspace = Workspace::ready();
    let node = text(&workspace.json("identity --data node")["node"]);
    let other = text(&workspace.json("identity --data other")["node"]);
    let same = workspace.json(&format!("fleet enrol {node}"));
    assert_eq!((&same["census"], &same["changed"]), (&1.into(), &0.into()), "omitted labels are kept");
    let moved = workspace.json(&format!("fleet enrol {node} {other} --labels ring=test --no-elector"));
    assert_eq!((&moved["census"], &moved["added"], &moved["changed"]), (&2.into(), &1.into(), &1.into()));
    let shown = workspace.json("fleet show");
    let moved = shown["nodes"].as_array().expect("nodes").iter().find(|it| it["node"] == node.as_str());
    assert_eq!(moved.expect("enrolled")["zone"], "rack-7");
    let gone = workspace.json(&format!("fleet retire {node}"));
    assert_eq!((&gone["nodes"], &gone["removed"]), (&1.into(), &1.into()));
    let message = workspace.fails_clearly(&format!("fleet retire {other}"), REFUSED);
    assert!(message.contains("nobody would be left"), "{message}");
    workspace.fails_clearly(&format!("fleet retire {node}"), NOT_FOUND);
}

#[test]
fn a_policy_rotates_under_the_root_keys() {
    let workspace = Workspace::ready();
    let old = text(&workspace.json("fleet show")["roles"][1]["keys"][0]);
    let rotated = workspace.json(&format!("fleet rotate --new release --remove release={old}"));
    assert_eq!(rotated["policy"], 2);
    workspace.json("release build --component web --release-version 1.0.0 --tree one");
    let message =
        workspace.fails_clearly("release sign web-1.0.0.release --key fleet/keys/release.key", BAD_INPUT);
    assert!(message.contains("in no role"), "{message}");
    workspace.json("release sign web-1.0.0.release --key fleet/keys/release-2.key");

    fs::rename(workspace.path("fleet/keys/root.key"), workspace.path("root.key")).expect("offline");
    let message = workspace.fails_clearly("fleet rotate --new operator", REFUSED);
    assert!(message.contains("root keys"), "{message}");
    workspace.json("fleet rotate --new operator --key root.key");
}

#[test]
fn existing_fleets_releases_and_keys_are_not_overwritten() {
    let workspace = Workspace::ready();
    workspace.fails_clearly("fleet init --name again", USAGE);
    workspace.json("release build --component web --release-version 1.0.0 --tree one");
    let message =
        workspace.fails_clearly("release build --component web --release-version 1.0.0 --tree two", USAGE);
    assert!(message.contains("never overwritten"), "{message}");
    let first = workspace.json("identity --data node");
    assert_eq!(
        (&first["made"], workspace.json("identity --data node")["node"].as_str()),
        (&false.into(), first["node"].as_str())
    );
}

#[test]
fn invalid_command_lines_exit_with_the_usage_code() {
    let workspace = Workspace::ready();
    for command_line in [
        "",
        "nonsense",
        "fleet init",
        "fleet init --name x --threshold relase=2",
        "fleet enrol",
        "fleet enrol xyz",
        "release build --component Web --release-version 1 --tree one",
        "release build --component web --release-version 1 --tree one --kind servce",
        "fleet init --name x --key release=2",
        "agent --config agent.toml --socket agent.sock",
        "status --agent none",
        "demo --nodes 0",
        "demo --old one",
    ] {
        workspace.fails(command_line, USAGE);
    }
    let two_words = ["release", "build", "--component", "web", "--release-version", "1 0", "--tree", "one"];
    assert_eq!(workspace.run_words(&two_words).status.code(), Some(USAGE));
    let message = workspace.fails("fleet init --name x --threshold relase=2", USAGE);
    assert!(message.contains("did you mean `release`?"), "{message}");
}

#[test]
fn missing_files_and_sockets_give_clear_errors() {
    let workspace = Workspace::ready();
    for command_line in [
        "fleet show --dir nowhere",
        "fleet enrol 00 --dir nowhere",
        "release build --component web --release-version 1 --tree nowhere",
        "release build --component web --release-version 1 --tree one --from nowhere",
        "release build --component web --release-version 1 --tree one --plan nowhere.toml",
        "release build --component web --release-version 1 --tree one --dir nowhere",
        "release show nowhere",
        "release sign nowhere --key fleet/keys/release.key",
        "release publish nowhere",
        "agent --config nowhere.toml",
    ] {
        if command_line.contains("enrol 00") {
            workspace.fails_clearly(&command_line.replace("00", &"00".repeat(32)), NOT_FOUND);
        } else {
            workspace.fails_clearly(command_line, NOT_FOUND);
        }
    }
    for command_line in ["status", "rollout list", "rollout explain", "rollout abort --yes"] {
        let message = workspace.fails_clearly(&format!("{command_line} --socket gone.sock"), UNREACHABLE);
        assert!(message.contains("gone.sock"), "{message}");
    }
}

#[test]
fn hostile_files_are_refused_and_change_nothing() {
    let workspace = Workspace::ready();
    workspace.json("release build --component web --release-version 1.0.0 --tree one");
    let sign = "release sign web-1.0.0.release --key fleet/keys/release.key";

    let manifest = workspace.path("web-1.0.0.release/manifest");
    let good = fs::read(&manifest).expect("read");
    for bytes in [Vec::new(), good[..good.len() / 2].to_vec(), vec![0xff; good.len()], vec![0; 1 << 20]] {
        write(&manifest, &bytes);
        workspace.fails_clearly(sign, BAD_INPUT);
        workspace.fails_clearly("release publish web-1.0.0.release", BAD_INPUT);
    }
    write(&manifest, &good);

    let bundle = workspace.path("fleet/fleet.bundle");
    let good = fs::read(&bundle).expect("read");
    for bytes in [Vec::new(), good[..good.len() - 1].to_vec(), b"GSWBUNDLE1\n".to_vec(), vec![b'G'; 9 << 20]]
    {
        write(&bundle, &bytes);
        workspace.fails_clearly("fleet show", BAD_INPUT);
        workspace.fails_clearly(sign, BAD_INPUT);
    }
    write(&bundle, &good);

    write(&workspace.path("plan.toml"), "bakes = 3");
    let message = workspace.fails_clearly(
        "release build --component web --release-version 2 --tree two --plan plan.toml",
        BAD_INPUT,
    );
    assert!(message.contains("did you mean `bake`?"), "{message}");

    let pipe = workspace.path("two/pipe");
    let status = Command::new("mkfifo").arg(&pipe).status().expect("mkfifo");
    assert!(status.success());
    let output = workspace.run("release build --component web --release-version 2 --tree two");
    assert_eq!(output.status.code(), Some(BAD_INPUT), "a pipe in the tree");
    fs::remove_file(&pipe).expect("remove");

    let census = workspace.path("web-1.0.0.release/census");
    write(&census, b"other");
    fs::remove_file(workspace.path("web-1.0.0.release/blobs").join(index_of(&workspace))).expect("remove");
    workspace.fails_clearly(sign, NOT_FOUND);
}

/// The name of the first release's index.
fn index_of(workspace: &Workspace) -> String {
    text(&workspace.json("release show web-1.0.0.release")["manifest"]["tree"])
}

#[test]
fn unusable_keys_are_rejected_with_the_reason() {
    let workspace = Workspace::ready();
    workspace.json("release build --component web --release-version 1.0.0 --tree one");
    let sign = |key: &str| format!("release sign web-1.0.0.release --key {key}");
    let message = workspace.fails_clearly(&sign("fleet/keys/operator.key"), BAD_INPUT);
    assert!(message.contains("a key of the role operator"), "{message}");

    let key = workspace.path("fleet/keys/release.key");
    fs::set_permissions(&key, Permissions::from_mode(0o644)).expect("chmod");
    let message = workspace.fails_clearly(&sign("fleet/keys/release.key"), BAD_INPUT);
    assert!(message.contains("chmod 600"), "{message}");
    fs::set_permissions(&key, Permissions::from_mode(0o600)).expect("chmod");

    let good = fs::read_to_string(&key).expect("read");
    for (text, expected) in [("", "begin"), (&good[..50], "64"), (&good.replace("key 1", "key 9"), "newer")] {
        write(&workspace.path("bad.key"), text);
        let message = workspace.fails_clearly(&sign("bad.key"), BAD_INPUT);
        assert!(message.contains(expected), "{message}");
    }
    workspace.fails_clearly(&sign("fleet/keys"), BAD_INPUT);
    let node = "00".repeat(32);
    let message =
        workspace.fails_clearly(&format!("fleet enrol {node} --key fleet/keys/release.key"), BAD_INPUT);
    assert!(message.contains("policy 1 names"), "{message}");
}

#[test]
fn releases_of_another_fleet_are_refused() {
    let workspace = Workspace::ready();
    workspace.json("fleet init --name other --dir other");
    workspace.json(&format!("fleet enrol {} --dir other", "01".repeat(32)));
    workspace.json("release build --component web --release-version 1.0.0 --tree one");
    let from =
        "release build --component web --release-version 2 --tree two --dir other --from web-1.0.0.release";
    assert!(workspace.fails_clearly(from, BAD_INPUT).contains("belongs to fleet"));
    let sign = "release sign web-1.0.0.release --key other/keys/release.key --dir other";
    assert!(workspace.fails_clearly(sign, BAD_INPUT).contains("belongs to fleet"));
    let lower =
        "release build --component web --release-version 2 --tree two --from web-1.0.0.release --sequence 1";
    assert!(workspace.fails_clearly(lower, REFUSED).contains("never decrease"));
}

#[test]
fn failures_are_json_on_demand() {
    let workspace = Workspace::new();
    let output = workspace.run("status --socket gone.sock --json");
    assert_eq!(output.status.code(), Some(UNREACHABLE));
    let error: Value = serde_json::from_slice(&output.stderr).expect("JSON");
    assert_eq!(error["error"]["code"], UNREACHABLE);
    for field in ["what", "why", "todo"] {
        assert!(error["error"][field].as_str().is_some_and(|text| !text.is_empty()), "{field}");
    }
}

#[test]
fn the_default_plan_is_printed_and_checked() {
    let workspace = Workspace::new();
    let printed = workspace.run("release plan");
    write(&workspace.path("plan.toml"), printed.stdout);
    let checked = workspace.json("release plan --check plan.toml --machines 40");
    assert_eq!(checked["targets"], serde_json::json!([1, 4, 16, 20, 40]));
}

#[test]
fn a_plan_is_checked_and_tried_on_the_fleets_census() {
    let workspace = Workspace::new();
    workspace.json("fleet init --name shop");
    for (number, ring) in
        ["staging", "production", "production", "production", "production"].iter().enumerate()
    {
        let node = workspace.json(&format!("identity --data node-{number}"));
        workspace.json(&format!("fleet enrol {} --labels ring={ring}", text(&node["node"])));
    }
    write(&workspace.path("plan.toml"), workspace.run("release plan").stdout);
    let default = workspace.json("release plan --check plan.toml");
    assert!(default["likeliest_seconds"].as_u64().is_some_and(|seconds| seconds <= 600), "{default}");

    let plan = "preset = 'immediate'\nrings = ['staging', 'production']\nsoak = '1h'\njudge = 1";
    write(&workspace.path("plan.toml"), plan);
    let report = workspace.json("release plan --try plan.toml --runs 2");
    assert_eq!(report["rings"][1]["steps"], serde_json::json!([1, 2, 3, 4]));
    assert_eq!((&report["least_seconds"], &report["tried"]["completed"]), (&3900.into(), &2.into()));
    let median = report["tried"]["milliseconds"]["median"].as_u64().expect("a number") / 1000;
    assert!(median.abs_diff(report["likeliest_seconds"].as_u64().expect("a number")) < 60, "{report}");

    write(&workspace.path("plan.toml"), plan.replace("staging", "stageing"));
    let message = workspace.fails_clearly("release plan --check plan.toml", REFUSED);
    assert!(message.contains("line 2: ") && message.contains("did you mean \"staging\"?"), "{message}");
}

#[test]
fn trying_a_plan_takes_the_simulator_and_says_how_to_get_it() {
    let workspace = Workspace::new();
    workspace.write("plan.toml", "preset = 'immediate'");
    let programs = Path::new(SWELL).parent().expect("a folder");
    let alone = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    // A copy that this process writes cannot be run while another test's child still has it open.
    assert!(Command::new("cp").arg(SWELL).arg(alone.path()).status().expect("cp runs").success());
    let try_with = |path: &Path| {
        let mut command = Command::new(alone.path().join("swell"));
        command.args("release plan --try plan.toml --machines 3 --runs 1".split(' '));
        command.current_dir(workspace.path("")).env("PATH", path).output().expect("swell runs")
    };

    let missing = try_with(alone.path());
    assert_eq!(missing.status.code(), Some(NOT_FOUND));
    assert!(String::from_utf8_lossy(&missing.stderr).contains("--path simulator"), "{missing:?}");
    let found = try_with(programs);
    assert!(String::from_utf8_lossy(&found.stdout).contains("1 done, 0 stopped"), "{found:?}");
}

#[test]
fn only_the_agents_own_release_is_for_the_previous_agent() {
    let workspace = Workspace::ready();
    for (component, needs) in [("web", AgentVersion::UNRELEASED), ("swell", AgentVersion::PREVIOUS)] {
        let built =
            workspace.json(&format!("release build --component {component} --tree one --release-version 1"));
        assert_eq!(built["needs_agent"], needs.to_string());
    }
}

#[test]
fn a_plan_file_changes_only_what_it_names() {
    let workspace = Workspace::ready();
    write(&workspace.path("web.toml"), "run = ['/bin/true']");
    let build = |version: &str, plan: &str| {
        write(&workspace.path("plan.toml"), plan);
        let options = "--component web --tree one --definition web.toml --plan plan.toml";
        workspace.json(&format!("release build {options} --release-version {version}"));
        workspace.json(&format!("release show web-{version}.release"))["manifest"]["plan"].clone()
    };
    let usual = build("1", "");
    assert_eq!((&usual["trial_s"], &usual["watch"]["rolls_back"]), (&30.into(), &true.into()));
    let ruled = build("2", "rules = [{ metric = 'error_ratio', above = '1%', for = '2m' }]");
    assert_eq!((&ruled["trial_s"], &ruled["later"]), (&120.into(), &usual["later"]));

    build("3", "[canary]\ncheck = ['/bin/true', 'smoke']");
    let shown = String::from_utf8(workspace.run("release show web-3.release").stdout).expect("text");
    assert!(shown.contains("the canary runs [\"/bin/true\", \"smoke\"]"), "{shown}");
}

#[test]
fn rules_are_shown_to_signers() {
    let workspace = Workspace::ready();
    let build = "release build --component web --tree one --release-version";
    let judge = |version: &str, more: &str| {
        workspace.json(&format!("{build} {version} {more}"));
        let shown = workspace.json(&format!("release show web-{version}.release"));
        shown["manifest"]["plan"]["judge"].as_u64()
    };
    assert_eq!(judge("1", ""), Some(1));
    write(&workspace.path("web.toml"), "run = ['/bin/true']");
    assert_eq!(judge("2", "--definition web.toml"), Some(3));
    write(&workspace.path("plan.toml"), "rules = [{ metric = 'backlog', command = ['./count'], above = 9 }]");
    assert_eq!(judge("3", "--plan plan.toml"), Some(3));
    let shown = String::from_utf8(workspace.run("release show web-3.release").stdout).expect("text");
    assert!(shown.contains("runs [\"./count\"]") && shown.contains("error_ratio above 1 %"), "{shown}");

    write(&workspace.path("plan.toml"), "rules = [{ metric = 'cpu', compare = true }]");
    for command in [&format!("{build} 4 --plan plan.toml"), "release plan --check plan.toml --machines 2"] {
        assert!(workspace.fails_clearly(command, REFUSED).contains("instead of `compare`"));
    }
    write(&workspace.path("plan.toml"), "rules = [{ metric = 'jobs{state=~\"(\"}', above = 1 }]");
    assert!(workspace.fails_clearly("release plan --check plan.toml", BAD_INPUT).contains("rule 1: "));
}
