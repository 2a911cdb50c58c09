//! The cache in `~/.cache/groundswell/images`. It holds images' configurations, and their layers as plain tar files.
//! Each is named by the hexadecimal `digits` of its digest.
//!
//! It only saves time: whatever is missing or damaged is fetched again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufWriter, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use groundswell_release::disk::read_bounded;
use groundswell_release::image::{self, CONFIG_FILE, DOCUMENT_BYTES_MAX, FOLDER, ImageConfig, layer_file};
use groundswell_release::problem::Problem;
use groundswell_release::unfinished;
use tempfile::NamedTempFile;

use crate::UNBUILT;
use crate::files::readable_entries;

/// How long a file is kept after its last use.
const KEPT_FOR: Duration = Duration::from_secs(14 * 86_400);

#[derive(Clone)]
pub struct Cache(PathBuf);

/// Makes and returns the user's folder for caches and large scratch files. Images are too large for a `/tmp` in memory.
pub fn folder() -> Result<PathBuf, Problem> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let usual = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    if let Some(usual) = usual
        && let Ok(folder) = make_private_folder(usual.join("groundswell"))
    {
        return Ok(folder);
    }
    let without_home =
        std::env::temp_dir().join(format!("groundswell-{}", rustix::process::geteuid().as_raw()));
    make_private_folder(without_home)
}

fn make_private_folder(path: PathBuf) -> Result<PathBuf, Problem> {
    let failed = |error| Problem::writing(&path, &error);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(failed)?;
    let owner = path.symlink_metadata().map_err(failed)?.uid();
    if owner != rustix::process::geteuid().as_raw() {
        return Err(Problem::local(
            UNBUILT,
            format!("{} is another user's", path.display()),
            "set $XDG_CACHE_HOME",
        ));
    }
    Ok(path)
}

fn is_expired(entry: &fs::DirEntry) -> bool {
    let Ok(last_use) = entry.metadata().and_then(|metadata| metadata.modified()) else { return false };
    last_use.elapsed().is_ok_and(|age| age > KEPT_FOR)
}

impl Cache {
    /// Opens the cache, and removes what has not been used for long.
    pub fn open() -> Result<Self, Problem> {
        let folder = folder()?.join("images");
        fs::create_dir_all(&folder).map_err(|error| Problem::writing(&folder, &error))?;
        for entry in readable_entries(&folder) {
            if is_expired(&entry) {
                // The next deployment tries again.
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(Self(folder))
    }

    pub(super) fn scratch_file(&self) -> Result<NamedTempFile, Problem> {
        unfinished::file(&self.0, 0o644).map_err(|error| Problem::writing(&self.0, &error))
    }

    /// Marks a file as used, and returns whether it is there and matches its digest.
    pub(super) fn touch_and_verify(&self, digits: &str) -> bool {
        let Ok(mut file) = File::open(self.0.join(digits)) else { return false };
        let _ = file.set_modified(SystemTime::now());
        image::copy_and_hash(&mut file, &mut io::sink()).is_ok_and(|found| found == digits)
    }

    pub(super) fn config(&self, digits: &str) -> Option<ImageConfig> {
        if !self.touch_and_verify(digits) {
            return None;
        }
        let bytes = read_bounded(&self.0.join(digits), DOCUMENT_BYTES_MAX).ok()?;
        ImageConfig::parse(bytes).ok()
    }

    /// Returns an image's configuration if all its layers are here too.
    pub(super) fn whole_image(&self, id: &str) -> Option<ImageConfig> {
        self.config(id).filter(|config| config.layers.iter().all(|digits| self.touch_and_verify(digits)))
    }

    pub(super) fn add_config(&self, config: &ImageConfig) -> Result<(), Problem> {
        self.add_layer(&config.id, config.bytes.as_slice(), "")
    }

    /// Decompresses a layer, checks it and stores it. `image` is a name for messages.
    pub(super) fn add_layer(&self, digits: &str, layer: impl BufRead, image: &str) -> Result<(), Problem> {
        let file = self.scratch_file()?;
        let path = self.0.join(digits);
        let mut out = BufWriter::new(file.as_file());
        let damaged = |how: String| {
            Problem::bad_input(
                UNBUILT,
                format!("the layer {digits:.12} of {image} {how}"),
                "build or push the image again",
            )
        };
        match image::decompress(layer, &mut out).and_then(|found| out.flush().map(|()| found)) {
            Ok(found) if found == digits => drop(out),
            Ok(_) => return Err(damaged("does not match its digest".to_owned())),
            Err(error) if error.raw_os_error().is_some() => return Err(Problem::writing(&path, &error)),
            Err(error) => return Err(damaged(format!("cannot be decompressed: {error}"))),
        }

        // The umask must not make a release's file private.
        let mode = fs::Permissions::from_mode(0o644);
        file.as_file().set_permissions(mode).map_err(|error| Problem::writing(&path, &error))?;
        file.persist(&path).map_err(|failure| Problem::writing(&path, &failure.error))?;
        Ok(())
    }

    /// Returns those files of an image that are here and undamaged, by their paths in a release's tree.
    pub fn whole_files_of(&self, config: &ImageConfig) -> BTreeMap<String, PathBuf> {
        let mut files = self.files_of(config);
        files
            .retain(|_, file| self.touch_and_verify(&file.file_name().unwrap_or_default().to_string_lossy()));
        files
    }

    fn files_of(&self, config: &ImageConfig) -> BTreeMap<String, PathBuf> {
        let mut files = BTreeMap::from([(format!("{FOLDER}/{CONFIG_FILE}"), self.0.join(&config.id))]);
        for (index, digits) in config.layers.iter().enumerate() {
            files.insert(format!("{FOLDER}/{}", layer_file(index)), self.0.join(digits));
        }
        files.retain(|_, file| file.is_file());
        files
    }

    /// Links or copies an image's files into a release's tree.
    pub(crate) fn put_into(&self, config: &ImageConfig, tree: &Path) -> Result<(), Problem> {
        fs::create_dir_all(tree.join(FOLDER)).map_err(|error| Problem::writing(tree, &error))?;
        let files = self.files_of(config);
        // There must be a file for each layer, and one for the configuration.
        if files.len() <= config.layers.len() {
            return Err(Problem::local(
                UNBUILT,
                format!("{} was emptied meanwhile", self.0.display()),
                "try again",
            ));
        }
        for (path, file) in files {
            let path = tree.join(path);
            if fs::hard_link(&file, &path).is_err() {
                fs::copy(&file, &path).map_err(|error| Problem::writing(&path, &error))?;
            }
        }
        Ok(())
    }

    /// Returns the folders of an image in which a layer has the relative path `file`.
    pub(crate) fn folders_with(&self, config: &ImageConfig, file: &Path) -> BTreeSet<PathBuf> {
        let mut folders = BTreeSet::new();
        for digits in &config.layers {
            // A layer that is missing or damaged is reported when the image is put into its tree, and searched there.
            let paths = paths_in_layer(&self.0.join(digits)).unwrap_or_default();
            for path in paths.iter().filter(|path| path.ends_with(file)) {
                let folder = path.trim_prefix(".").ancestors().nth(file.components().count());
                folders.extend(folder.map(Path::to_owned));
            }
        }
        folders
    }
}

fn paths_in_layer(layer: &Path) -> io::Result<Vec<PathBuf>> {
    let mut archive = tar::Archive::new(File::open(layer)?);
    archive.entries_with_seek()?.map(|entry| Ok(entry?.path()?.into_owned())).collect()
}
