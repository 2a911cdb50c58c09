//! Tests of building, signing and publishing, with an in-memory recipient.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::manifest::{ComponentKind, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;

use crate::build::{BuildRequest, BuiltRelease, ScratchTree, build};
use crate::bundle::FleetBundle;
use crate::census::enrol;
use crate::directory::{NamedBlob, ReleaseDirectory};
use crate::lent::{Stamp, lend};
use crate::problem::{Problem, ProblemKind};
use crate::publish::{Recipient, publish};
use crate::review::review;
use crate::sign::sign;
use crate::testing::{Keys, enrolment, small_fleet};

pub(crate) struct Fixture {
    dir: tempfile::TempDir,
    pub(crate) keys: Keys,
    pub(crate) fleet: FleetBundle,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let (keys, fleet) = small_fleet();
        Self { dir: tempfile::tempdir().expect("temp dir"), keys, fleet }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A tree whose large file differs from others in a few bytes.
    fn tree(&self, name: &str) -> PathBuf {
        let path = self.path(name);
        fs::create_dir_all(path.join("bin")).expect("mkdir");
        let mut bytes: Vec<u8> =
            (0..300_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes()).collect();
        bytes[1000..1000 + name.len()].copy_from_slice(name.as_bytes());
        fs::write(path.join("bin/server"), bytes).expect("write");
        fs::write(path.join("version"), name).expect("write");
        path
    }

    pub(crate) fn request<'a>(
        &'a self,
        tree: &'a Path,
        from: &'a [PathBuf],
        out: &'a Path,
    ) -> BuildRequest<'a> {
        BuildRequest {
            platform: "",
            other_trees: &[],
            withheld: &[],
            from_by_platform: &[],
            scratch_trees: &[],
            same_files: None,
            delta_times: [std::time::Duration::MAX; 2],
            fleet: &self.fleet,
            component: ComponentName::new("web").expect("name"),
            kind: ComponentKind::Service,
            version: "1.0.0".to_owned(),
            tree,
            from,
            sequence: None,
            known_sequence: None,
            requires: Vec::new(),
            select: Select::default(),
            plan: Plan::default(),
            needs_agent: AgentVersion::FIRST,
            left_out: &[],
            with_clients: &[],
            tracked: &[],
            placement: None,
            definition: None,
            expires: 4_000_000_000,
            note: String::new(),
            out,
        }
    }

    fn build(&self, tree: &str, from: &[PathBuf]) -> BuiltRelease {
        let files = self.tree(tree);
        let out = self.path(&format!("{tree}.release"));
        build(&self.request(&files, from, &out), &|_| {}).expect("built")
    }
}

#[derive(Default)]
struct MemoryRecipient {
    trust: Vec<SignedFact>,
    blobs: BTreeSet<Digest>,
    submitted: Vec<SignedFact>,
    budgets: Vec<u32>,
    capacity: Option<usize>,
    /// So many uploads will each cost it all that it had before.
    losses: u32,
}

impl Recipient for MemoryRecipient {
    type Error = Problem;

    fn trust(&mut self) -> Result<Vec<SignedFact>, Problem> {
        Ok(self.trust.clone())
    }

    fn missing(&mut self, digests: &[Digest]) -> Result<Vec<Digest>, Problem> {
        Ok(digests.iter().filter(|digest| !self.blobs.contains(digest)).copied().collect())
    }

    fn upload(&mut self, blob: NamedBlob, path: &Path) -> Result<(), Problem> {
        self.upload_many(vec![(blob.digest, fs::read(path).expect("present"))])
    }

    fn upload_many(&mut self, blobs: Vec<(Digest, Vec<u8>)>) -> Result<(), Problem> {
        if self.losses > 0 {
            self.losses -= 1;
            self.blobs.clear();
        }
        for (digest, bytes) in blobs {
            if self.capacity.is_some_and(|capacity| self.blobs.len() >= capacity) {
                return Err(Problem::local("cannot take the blob", "the disk is full", "make room"));
            }
            assert_eq!(Digest::of(&bytes), digest);
            self.blobs.insert(digest);
        }
        Ok(())
    }

    fn set_egress(&mut self, _: RolloutId, permille: u32, blobs: &[Digest]) -> Result<(), Problem> {
        assert!(blobs.iter().all(|blob| self.blobs.contains(blob)), "the bytes come first");
        assert!(self.submitted.is_empty(), "nobody may ask before the budget is set");
        self.budgets.push(permille);
        Ok(())
    }

    fn submit(&mut self, fact: &SignedFact) -> Result<bool, Problem> {
        self.submitted.push(fact.clone());
        Ok(true)
    }
}

#[test]
fn a_release_is_built_signed_and_published() {
    let fixture = Fixture::new();
    let first = fixture.build("one", &[]);
    let from = [first.release.path().to_owned()];
    let mut second = fixture.build("two", &from).release;
    let manifest = second.manifest().clone();
    assert_eq!((first.release.manifest().order.sequence, manifest.order.sequence), (1, 2));
    assert_eq!(manifest.deltas.len(), 1);
    assert!(manifest.deltas[0].bytes < manifest.bytes / 10, "{} bytes", manifest.deltas[0].bytes);

    let mut agent = MemoryRecipient { trust: fixture.fleet.facts(), ..MemoryRecipient::default() };
    let early = publish(&second, &mut agent, None, &|_, _| {}).expect_err("unsigned");
    assert_eq!(early.kind, ProblemKind::Refused);
    assert!(agent.blobs.is_empty(), "nothing was sent");

    let signing =
        sign(&mut second, &fixture.fleet, std::slice::from_ref(&fixture.keys.release)).expect("signed");
    assert!(signing.signatures.is_enough());
    assert_eq!(signing.added.len(), 1);
    let again =
        sign(&mut second, &fixture.fleet, std::slice::from_ref(&fixture.keys.release)).expect("signed");
    assert!(again.added.is_empty(), "a second signature of one key adds nothing");

    agent.capacity = Some(3);
    let full = publish(&second, &mut agent, None, &|_, _| {}).expect_err("full");
    assert_eq!(full.kind, ProblemKind::Local);
    assert!(agent.submitted.is_empty(), "no manifest before its bytes");
    agent.capacity = None;
    let reopened = ReleaseDirectory::open(second.path()).expect("opens");
    let published = publish(&reopened, &mut agent, Some(1_050), &|_, _| {}).expect("published");
    assert_eq!(published.uploaded_blobs, published.blobs - 3, "only what was missing");
    assert_eq!((agent.budgets.as_slice(), published.egress_permille), ([1_050].as_slice(), Some(1_050)));
    assert_eq!(agent.submitted, [second.signed().clone()]);
    let repeated = publish(&reopened, &mut agent, None, &|_, _| {}).expect("again");
    assert_eq!(repeated.uploaded_blobs, 0);
}

#[test]
fn what_the_agent_loses_during_an_upload_is_sent_before_the_manifest() {
    let fixture = Fixture::new();
    let mut release = fixture.build("one", &[]).release;
    sign(&mut release, &fixture.fleet, std::slice::from_ref(&fixture.keys.release)).expect("signed");
    let agent_with = |losses| MemoryRecipient {
        trust: fixture.fleet.facts(),
        blobs: BTreeSet::from([release.manifest().tree]),
        losses,
        ..MemoryRecipient::default()
    };

    let mut agent = agent_with(1);
    let published = publish(&release, &mut agent, None, &|_, _| {}).expect("published");
    assert_eq!(agent.blobs.len(), published.blobs);

    let mut agent = agent_with(u32::MAX);
    publish(&release, &mut agent, None, &|_, _| {}).expect_err("it gives up");
    assert!(agent.submitted.is_empty());
}

#[test]
fn building_from_a_tree_or_its_release_gives_the_same_manifest() {
    let fixture = Fixture::new();
    let first = fixture.build("one", &[]);
    let files = fixture.tree("two");
    let mut manifests = Vec::new();
    for (number, from) in [first.release.path().to_owned(), fixture.tree("one")].into_iter().enumerate() {
        let out = fixture.path(&format!("out{number}"));
        let from = [from];
        let mut request = fixture.request(&files, &from, &out);
        request.sequence = Some(2);
        manifests.push(build(&request, &|_| {}).expect("built").release.manifest().clone());
    }
    assert_eq!(manifests[0], manifests[1]);
}

#[test]
fn identical_and_duplicate_versions_get_no_delta() {
    let fixture = Fixture::new();
    let same = fixture.tree("two");
    let duplicate = fixture.tree("one");
    let unlike = fixture.path("unlike");
    fs::create_dir(&unlike).expect("mkdir");
    fs::write(unlike.join("file"), "nothing in common").expect("write");
    let built = fixture.build("two", &[same, duplicate.clone(), duplicate, unlike]);
    let offered: Vec<bool> = built.deltas.iter().map(|delta| delta.bytes.is_some()).collect();
    assert_eq!(offered[..3], [false, true, false]);
    let blobs: BTreeMap<_, _> =
        built.release.blobs().expect("blobs").into_iter().map(|blob| (blob.digest, blob.bytes)).collect();
    let on_disk = fs::read_dir(built.release.path().join("blobs")).expect("list").count();
    assert_eq!(on_disk, blobs.len(), "no blob is left over");
}

#[test]
fn a_failed_build_leaves_nothing() {
    let fixture = Fixture::new();
    let files = fixture.tree("one");
    let out = fixture.path("out");
    let missing = [fixture.path("nowhere")];
    let problem = build(&fixture.request(&files, &missing, &out), &|_| {}).expect_err("no such tree");
    assert_eq!(problem.kind, ProblemKind::NotFound);

    let nobody = Select { zones: vec!["elsewhere".to_owned()], ..Select::default() };
    let request = BuildRequest { select: nobody, ..fixture.request(&files, &[], &out) };
    assert_eq!(build(&request, &|_| {}).expect_err("nobody").kind, ProblemKind::Refused);

    let request = BuildRequest { version: "a b".to_owned(), ..fixture.request(&files, &[], &out) };
    assert_eq!(build(&request, &|_| {}).expect_err("a bad version").kind, ProblemKind::Usage);

    let request =
        BuildRequest { sequence: Some(7), known_sequence: Some(7), ..fixture.request(&files, &[], &out) };
    assert_eq!(build(&request, &|_| {}).expect_err("no rise").kind, ProblemKind::Refused);

    let left: Vec<_> = fs::read_dir(fixture.dir.path())
        .expect("list")
        .map(|entry| entry.expect("entry").file_name())
        .collect();
    assert_eq!(left, ["one"]);
}

#[test]
fn privileged_files_and_release_directories_are_rejected_with_a_hint() {
    let fixture = Fixture::new();
    let tree = fixture.tree("1");
    let out = fixture.path("1.release");
    let refused = |tree: &Path| build(&fixture.request(tree, &[], &out), &|_| {}).expect_err("refused");
    let mode = |mode| {
        let server = tree.join("bin/server");
        fs::set_permissions(server, fs::Permissions::from_mode(mode)).expect("chmod");
    };
    for privileged in [0o4755, 0o2755, 0o4700] {
        mode(privileged);
        let problem = refused(&tree);
        assert_eq!(problem.kind, ProblemKind::Refused);
        assert!(problem.why.contains("bin/server") && problem.todo.contains("chmod ug-s"), "{problem:?}");
    }
    // Without the execute bit, setgid means mandatory locking.
    mode(0o2644);
    let built = build(&fixture.request(&tree, &[], &out), &|_| {}).expect("built");
    assert_eq!(built.release.manifest().needs_agent, AgentVersion::PREVIOUS);

    let problem = refused(&out);
    assert_eq!(problem.kind, ProblemKind::Usage);
    assert!(problem.why.contains("release of web") && problem.todo.contains("--from"), "{problem:?}");
}

#[test]
fn private_files_are_marked_in_the_tree() {
    let fixture = Fixture::new();
    let tree = fixture.tree("1");
    let out = fixture.path("1.release");
    fs::write(tree.join("server.key"), "secret").expect("write");
    fs::set_permissions(tree.join("server.key"), fs::Permissions::from_mode(0o600)).expect("chmod");
    let built = build(&fixture.request(&tree, &[], &out), &|_| {}).expect("built");
    assert!(built.release.read_tree().expect("a tree").has_private());
}

#[test]
fn damaged_chunks_indexes_and_manifests_are_detected() {
    let fixture = Fixture::new();
    let mut release = fixture.build("one", &[]).release;
    sign(&mut release, &fixture.fleet, std::slice::from_ref(&fixture.keys.release)).expect("signed");
    let mut agent = MemoryRecipient { trust: fixture.fleet.facts(), ..MemoryRecipient::default() };

    let chunk = release.blobs().expect("blobs")[1];
    let path = release.blob_path(&chunk.digest);
    let bytes = fs::read(&path).expect("read");
    fs::write(&path, &bytes[1..]).expect("cut");
    let problem = publish(&release, &mut agent, None, &|_, _| {}).expect_err("a cut chunk");
    assert!(problem.why.contains(&chunk.digest.short()), "{problem}");
    assert!(agent.blobs.is_empty(), "found before anything was sent");
    fs::write(&path, &bytes).expect("mend");

    let index = release.blob_path(&release.manifest().tree);
    let bytes = fs::read(&index).expect("read");
    fs::write(&index, [&bytes[..], b"x"].concat()).expect("lengthen");
    assert_eq!(release.read_tree().expect_err("damaged").kind, ProblemKind::BadInput);

    let manifest = release.path().join("manifest");
    let bytes = fs::read(&manifest).expect("read");
    for end in [0, 1, 40, bytes.len() - 1] {
        fs::write(&manifest, &bytes[..end]).expect("cut");
        assert_eq!(ReleaseDirectory::open(release.path()).expect_err("cut").kind, ProblemKind::BadInput);
    }
    let mut flipped = bytes.clone();
    let last = flipped.len() - 1;
    flipped[last] ^= 1;
    fs::write(&manifest, &flipped).expect("flip");
    let mut release = ReleaseDirectory::open(release.path()).expect("well-formed");
    let summary = review(&release, &fixture.fleet, 0).expect("reviewed");
    assert!(!summary.signatures.is_enough(), "a wrong signature counts for nothing");
    assert_eq!(summary.signatures.worthless.len(), 1);
    let signing = sign(&mut release, &fixture.fleet, std::slice::from_ref(&fixture.keys.release))
        .expect("signed again");
    assert!(signing.signatures.is_enough() && signing.signatures.worthless.is_empty());
}

#[test]
fn review_notices_another_census_of_the_same_version() {
    let mut fixture = Fixture::new();
    let mut known_to_signer = fixture.fleet.clone();
    for (bundle, node) in [(&mut fixture.fleet, 8), (&mut known_to_signer, 9)] {
        enrol(bundle, &[enrolment(node)], AgentVersion::FIRST, std::slice::from_ref(&fixture.keys.enrol))
            .expect("enrolled");
    }
    let summary = review(&fixture.build("one", &[]).release, &known_to_signer, 0).expect("reviewed");
    assert!(summary.warnings.iter().any(|warning| warning.contains("a different member list 2")));
    assert_eq!(summary.census.change.map(|change| (change.added, change.removed)), Some((1, 1)));
}

#[test]
fn review_shows_census_changes() {
    let mut fixture = Fixture::new();
    let known_to_signer = fixture.fleet.clone();
    let first = fixture.build("one", &[]);
    enrol(
        &mut fixture.fleet,
        &[enrolment(8), enrolment(9)],
        AgentVersion::FIRST,
        std::slice::from_ref(&fixture.keys.enrol),
    )
    .expect("enrolled");
    let second = fixture.build("two", &[first.release.path().to_owned()]).release;

    for (bundle, warned) in [(&known_to_signer, true), (&fixture.fleet, false)] {
        let summary = review(&second, bundle, 0).expect("reviewed");
        let change = summary.census.change.expect("compared");
        assert_eq!((summary.census.version, change.from_version), (Some(2), 1));
        assert_eq!((change.added, change.changed, change.removed), (2, 0, 0));
        assert_eq!(summary.members, Some(5));
        assert_eq!(summary.warnings.iter().any(|warning| warning.contains("newer than")), warned);
    }
    let outdated = review(&first.release, &fixture.fleet, 0).expect("reviewed");
    assert!(outdated.warnings.iter().any(|warning| warning.contains("pins member list 1")));

    let mut agent = MemoryRecipient { trust: known_to_signer.facts(), ..MemoryRecipient::default() };
    let mut second = second;
    sign(&mut second, &fixture.fleet, std::slice::from_ref(&fixture.keys.release)).expect("signed");
    publish(&second, &mut agent, None, &|_, _| {}).expect("published");
    let census = fixture.fleet.census_fact().expect("census").signed.clone();
    assert_eq!(agent.submitted, [census, second.signed().clone()], "the census goes first");
}

#[test]
fn keys_of_other_roles_and_other_fleets_are_refused() {
    let fixture = Fixture::new();
    let mut release = fixture.build("one", &[]).release;
    let problem = sign(&mut release, &fixture.fleet, std::slice::from_ref(&fixture.keys.operator))
        .expect_err("operator");
    assert!(problem.why.contains("a key of the role operator"), "{problem}");
    let stranger = KeyPair::from_seed(&[200; 32]);
    let problem = sign(&mut release, &fixture.fleet, &[stranger]).expect_err("stranger");
    assert!(problem.why.contains("in no role"), "{problem}");
    let other = FleetBundle::from_first_policy(super::testing::first_policy(&Keys::new(9))).expect("founds");
    let problem =
        sign(&mut release, &other, std::slice::from_ref(&fixture.keys.release)).expect_err("other fleet");
    assert!(problem.why.contains("belongs to fleet"), "{problem}");
    assert!(release.signed().signatures.is_empty(), "unchanged");
}

#[test]
fn absolute_symlink_is_rejected_with_a_hint() {
    let fixture = Fixture::new();
    for (name, remedy) in [("python3", "--copies"), ("node", "cp -L")] {
        let tree = fixture.tree(name);
        std::os::unix::fs::symlink(format!("/usr/bin/{name}"), tree.join("bin").join(name)).expect("link");
        let refused =
            build(&fixture.request(&tree, &[], &fixture.path("out")), &|_| {}).expect_err("absolute");
        assert!(refused.todo.contains(remedy), "{refused}");
    }
}

#[test]
fn a_release_of_the_same_files_takes_over_the_deltas() {
    let fixture = Fixture::new();
    let trees = ["old", "new"].map(|name| fixture.tree(name));
    let main = fixture.build("new", &trees[..1]).release;
    let out = fixture.path("worker");
    let request = BuildRequest { same_files: Some(&main), ..fixture.request(&trees[1], &[], &out) };
    let worker = build(&request, &|_| {}).unwrap().release;
    assert_eq!(worker.manifest().deltas, main.manifest().deltas);
    assert!(worker.blob_path(&main.manifest().deltas[0].blob).exists());
}

#[test]
fn scratch_trees_give_the_same_release_without_the_unchanged_old_files() {
    let fixture = Fixture::new();
    let trees = ["old", "new"].map(|name| fixture.tree(name));
    for tree in &trees {
        fs::write(tree.join("same"), "unchanged").unwrap();
    }
    let usual = fixture.build("new", &trees[..1]).release;

    let scratch = trees.each_ref().map(|path| ScratchTree::scan(path, None, &|_| {}).unwrap());
    fs::remove_file(trees[0].join("same")).unwrap();
    let out = fixture.path("quick");
    let request = BuildRequest { scratch_trees: &scratch, ..fixture.request(&trees[1], &trees[..1], &out) };
    let quick = build(&request, &|_| {}).unwrap().release;
    assert_eq!(quick.manifest().tree, usual.manifest().tree);
    assert_eq!(quick.manifest().deltas[0].blob, usual.manifest().deltas[0].blob);
    for blob in quick.blobs().unwrap() {
        assert_eq!(Digest::of(&quick.read_blob(&blob.digest, 1 << 20).unwrap()), blob.digest);
    }
}

#[test]
fn a_lent_file_is_released_without_a_copy_and_refused_once_it_changes() {
    let fixture = Fixture::new();
    let tree = fixture.tree("new");
    let mut content = vec![0; 300_000];
    blake3::Hasher::new().update(b"lent").finalize_xof().fill(&mut content);
    fs::write(tree.join("weights"), &content).unwrap();
    let scan = || ScratchTree::scan(&tree, None, &|_| {});
    let index = scan().unwrap().index;

    let original = fixture.path("weights");
    fs::rename(tree.join("weights"), &original).unwrap();
    std::os::unix::fs::symlink(&original, tree.join("weights")).unwrap();
    assert!(scan().is_err(), "it is not lent yet");
    let stamp = Stamp::of(&original.metadata().unwrap());
    let cache = tempfile::tempdir().unwrap();
    lend(&original, stamp, cache.path(), || Ok(())).unwrap();
    lend(&original, stamp, cache.path(), || panic!("it was read again")).unwrap();
    let scratch = [scan().unwrap()];
    assert_eq!(scratch[0].index, index);

    let out = fixture.path("out");
    let request = BuildRequest { scratch_trees: &scratch, ..fixture.request(&tree, &[], &out) };
    let release = build(&request, &|_| {}).unwrap().release;
    assert_eq!(release.read_file(&index, "weights").unwrap().unwrap(), content);
    let is_whole = |release: &ReleaseDirectory| {
        release.blobs().unwrap().iter().all(|blob| release.blob_path(&blob.digest).exists())
    };
    assert!(!is_whole(&release));
    let saved = fixture.path("saved");
    crate::release_set::ReleaseSet::from(release.clone()).copy_to(&saved).unwrap();
    assert!(is_whole(&ReleaseDirectory::open(&saved).unwrap()));

    content[0] ^= 1;
    fs::write(&original, &content).unwrap();
    assert!(release.read_file(&index, "weights").unwrap_err().why.contains("has changed"));
}
