//! One component's entries for systemd-boot, as in the Boot Loader Specification.
//!
//! An entry is `loader/entries/NAME+1.conf` until it is tried, `NAME+0-1.conf` afterwards, which the loader passes over, and
//! `NAME.conf` once it is confirmed. Its files are in `swell/NAME`. The entry is written last and removed first.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_release::definition::BootEntry;
use groundswell_release::disk::sync_file_system;

use super::host::Host;
use super::modules;

const USUAL_PLACES: [&str; 3] = ["boot", "efi", "boot/efi"];
const ENTRIES: &str = "loader/entries";
/// For the entry, folders, and the ends of clusters.
const SPARE_BYTES: u64 = 1 << 20;
const MODULES_COMMENT: &str = "# modules ";

/// One version's files.
#[derive(Clone, Debug)]
pub(super) struct Image {
    pub(super) tree: Digest,
    pub(super) version: String,
    pub(super) slot: PathBuf,
    pub(super) entry: BootEntry,
}

impl Image {
    /// The same files with other options are another image.
    fn id(&self) -> String {
        let files: Vec<_> = self.entry.files().map(Path::to_string_lossy).collect();
        let all = format!("{}\n{}\n{}", self.tree, files.join("\n"), self.entry.options);
        blake3::hash(all.as_bytes()).to_hex()[..12].to_owned()
    }

    pub(super) fn kernel(&self) -> PathBuf {
        self.slot.join(&self.entry.kernel)
    }

    fn modules(&self) -> Option<PathBuf> {
        self.entry.modules.as_ref().map(|folder| self.slot.join(folder))
    }

    pub(super) fn is_booted(&self, host: &Host) -> bool {
        host.booted_entry().and_then(|name| Entry::named(&name)).is_some_and(|entry| entry.image == self.id())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// The highest boots.
    number: u64,
    component: String,
    image: String,
    /// Such as `+0-1`.
    counter: String,
}

impl Entry {
    fn named(name: &str) -> Option<Self> {
        let name = name.strip_suffix(".conf").unwrap_or(name);
        let (name, counter) = name.split_at(name.find('+').unwrap_or(name.len()));
        let mut parts = name.strip_prefix("swell-")?.rsplitn(3, '-');
        let image = parts.next()?.to_owned();
        let number = parts.next()?.parse().ok()?;
        Some(Self { number, image, component: parts.next()?.to_owned(), counter: counter.to_owned() })
    }

    fn name(&self) -> String {
        format!("swell-{}-{}-{}", self.component, self.number, self.image)
    }
}

pub(super) fn names_in(folder: &Path) -> Vec<String> {
    folder
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

pub(super) fn free_bytes(folder: &Path) -> io::Result<u64> {
    let space = rustix::fs::statvfs(folder)?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize))
}

#[derive(Clone, Debug)]
pub(super) struct Partition {
    host: Host,
    path: PathBuf,
    component: String,
}

impl Partition {
    pub(super) fn find(host: &Host, configured: Option<&Path>, component: &str) -> Result<Self, String> {
        let usual = USUAL_PLACES.map(|place| host.path(place));
        let places = configured.map_or(usual.to_vec(), |path| vec![path.to_owned()]);
        let having = |inside| places.iter().find(|place| place.join(inside).is_dir());
        let path = having(ENTRIES).or_else(|| having("loader")).ok_or_else(|| {
            let names: Vec<_> = places.iter().map(|place| place.display().to_string()).collect();
            format!(
                "no boot partition is mounted at {}: mount it, or name it in `boot.partition` in agent.toml",
                names.join(", ")
            )
        })?;
        Ok(Self { host: host.clone(), path: path.clone(), component: component.to_owned() })
    }

    /// This partition first. The loader's settings and other systems may be on another.
    fn all_partitions(&self) -> impl Iterator<Item = PathBuf> {
        [self.path.clone()].into_iter().chain(USUAL_PLACES.map(|place| self.host.path(place)))
    }

    /// The newest last.
    fn entries(&self) -> Vec<Entry> {
        let names = names_in(&self.path.join(ENTRIES));
        let mut all: Vec<_> = names
            .iter()
            .filter(|name| name.ends_with(".conf"))
            .filter_map(|name| Entry::named(name))
            .collect();
        all.sort();
        all
    }

    fn own_entries(&self) -> impl DoubleEndedIterator<Item = Entry> {
        self.entries().into_iter().filter(|entry| entry.component == self.component)
    }

    fn file_of(&self, entry: &Entry) -> PathBuf {
        self.path.join(ENTRIES).join(format!("{}{}.conf", entry.name(), entry.counter))
    }

    /// Whether a new entry would be tried, and the loader could fall back from it.
    pub(super) fn check_loader(&self) -> Result<(), String> {
        if !self.host.loader_variable("LoaderInfo").is_some_and(|name| name.starts_with("systemd-boot")) {
            return Err("this machine was not started by systemd-boot, as far as /sys/firmware/efi/efivars says: use hooks for another loader".to_owned());
        }
        if let Some(name) = self.host.loader_variable("LoaderEntryDefault") {
            return Err(format!("the loader always starts {name}: run `bootctl set-default ''`"));
        }
        for file in self.all_partitions().map(|partition| partition.join("loader/loader.conf")) {
            let text = String::from_utf8_lossy(&fs::read(&file).unwrap_or_default()).into_owned();
            if text
                .lines()
                .any(|line| line.trim_start_matches('\u{feff}').split_whitespace().next() == Some("default"))
            {
                return Err(format!(
                    "`default` in {} would override the trial and its fallback: take it out",
                    file.display()
                ));
            }
        }
        if let Some(other) = self.entries().iter().find(|entry| entry.component != self.component) {
            return Err(format!(
                "the component {} has this machine's boot entries, and only one can",
                other.component
            ));
        }
        let folders = self
            .all_partitions()
            .flat_map(|one| [(one.join(ENTRIES), ".conf"), (one.join("EFI/Linux"), ".efi")]);
        let is_good = |name: &str, ending| {
            name.to_lowercase().ends_with(ending)
                && !name.contains("+0")
                && (!name.starts_with("swell-") || !name.contains('+'))
        };
        match folders
            .into_iter()
            .any(|(folder, ending)| names_in(&folder).iter().any(|name| is_good(name, ending)))
        {
            true => Ok(()),
            false => Err(format!("{} has no entry to fall back to", self.path.display())),
        }
    }

    /// Changes nothing.
    pub(super) fn check(&self, image: &Image) -> Result<(), String> {
        self.check_loader()?;
        let shown = self.path.display();
        let failed = |error: io::Error| format!("the boot partition {shown} cannot be written: {error}");
        rustix::fs::access(&self.path, rustix::fs::Access::WRITE_OK).map_err(|error| failed(error.into()))?;
        let size = |file: PathBuf| file.metadata().map_or(0, |found| found.len());
        let wanted = image.entry.files().map(|file| size(image.slot.join(file))).sum::<u64>() + SPARE_BYTES;
        let confirmed: Vec<_> = self.own_entries().filter(|entry| entry.counter.is_empty()).collect();
        let files = |folder: PathBuf| names_in(&folder).into_iter().map(move |name| folder.join(name));
        let left_over: u64 = self.folders_except(&confirmed).flat_map(files).map(size).sum();
        let free = free_bytes(&self.path).map_err(failed)?.saturating_add(left_over);
        if wanted > free {
            let wanted = wanted.div_ceil(1 << 20);
            let free = free >> 20;
            return Err(format!(
                "it needs {wanted} MiB on the boot partition {shown}, and {free} MiB are free: remove old kernels"
            ));
        }
        image.modules().map_or(Ok(()), |folder| modules::check(&self.host, &folder))
    }

    fn folders_except(&self, kept: &[Entry]) -> impl Iterator<Item = PathBuf> {
        let is_unused =
            |name: &String| Entry::named(name).is_some() && kept.iter().all(|entry| entry.name() != *name);
        names_in(&self.path.join("swell"))
            .into_iter()
            .filter(is_unused)
            .map(|name| self.path.join("swell").join(name))
    }

    /// The next boot tries it, once.
    pub(super) fn install(&self, image: &Image) -> io::Result<()> {
        let number = self.own_entries().last().map_or(1, |last| last.number.saturating_add(1));
        self.remove(|entry| !entry.counter.is_empty())?;
        let entry =
            Entry { number, component: self.component.clone(), image: image.id(), counter: "+1".to_owned() };
        let name = entry.name();
        let title = format!("{} {}", self.component, image.version.replace(char::is_control, " "));
        // Entries with a sort key come first, and among equal ones the highest version.
        let mut text = format!("title {title}\nsort-key 0-swell\nversion {number}\n");
        if let Some(folder) = image.modules() {
            let _ = writeln!(text, "{MODULES_COMMENT}{}", modules::install(&self.host, &folder)?);
        }
        let folder = self.path.join("swell").join(&name);
        fs::create_dir_all(&folder)?;
        for (index, file) in image.entry.files().enumerate() {
            let (key, copy) = if index == 0 {
                ("linux", "linux".to_owned())
            } else {
                ("initrd", format!("initrd-{index}"))
            };
            // Not `fs::copy`: FAT refuses permissions.
            io::copy(&mut File::open(image.slot.join(file))?, &mut File::create(folder.join(&copy))?)?;
            let _ = writeln!(text, "{key} /swell/{name}/{copy}");
        }
        let _ = writeln!(text, "options {}", self.host.options_for(&name, &image.entry.options));
        fs::create_dir_all(self.path.join(ENTRIES))?;
        self.sync()?;
        let unfinished = self.path.join(ENTRIES).join("swell.tmp");
        File::create(&unfinished)?.write_all(text.as_bytes())?;
        self.sync()?;
        fs::rename(unfinished, self.file_of(&entry))?;
        self.sync()
    }

    pub(super) fn confirm(&self, image: &Image) -> io::Result<()> {
        let entry = self.own_entries().rfind(|entry| entry.image == image.id());
        let entry = entry.ok_or_else(|| io::Error::other("its entry is gone"))?;
        fs::rename(self.file_of(&entry), self.file_of(&Entry { counter: String::new(), ..entry.clone() }))?;
        self.sync()
    }

    /// Makes `to` the one that boots, or with `None` the machine's own system. If its entry is gone or was never
    /// confirmed, the newest other one boots.
    pub(super) fn go_back(&self, from: &Image, to: Option<&Image>) -> io::Result<()> {
        let Some(to) = to.map(Image::id) else { return self.remove(|_| true) };
        match self.own_entries().rfind(|entry| entry.image == to && entry.counter.is_empty()) {
            Some(kept) => self.remove(|entry| entry.number > kept.number),
            None => self.remove(|entry| entry.image == from.id()),
        }
    }

    /// Keeps the two newest that are confirmed, and any trial.
    pub(super) fn prune(&self) -> io::Result<()> {
        let oldest_kept = self.own_entries().filter(|entry| entry.counter.is_empty()).nth_back(1);
        self.remove(|entry| oldest_kept.as_ref().is_some_and(|kept| entry.number < kept.number))
    }

    /// Also removes what an interrupted installation has left.
    fn remove(&self, is_unwanted: impl Fn(&Entry) -> bool) -> io::Result<()> {
        for entry in self.own_entries().filter(is_unwanted) {
            fs::remove_file(self.file_of(&entry))?;
        }
        self.sync()?;
        let kept = self.entries();
        self.folders_except(&kept).try_for_each(fs::remove_dir_all)?;
        let texts = kept
            .iter()
            .map(|entry| fs::read_to_string(self.file_of(entry)))
            .collect::<io::Result<Vec<_>>>()?;
        let used: Vec<_> = texts
            .iter()
            .flat_map(|text| text.lines())
            .filter_map(|line| line.strip_prefix(MODULES_COMMENT))
            .collect();
        modules::remove_except(&self.host, &used)?;
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        let folder = File::open(&self.path)?;
        sync_file_system(&folder)?;
        // On FAT only this empties the drive's own cache.
        folder.sync_all()
    }
}
