//! Archives of both formats, read and written.

use std::fs;

use serde_json::json;

use super::*;

fn config(architecture: &str, layers: &[&[u8]]) -> Vec<u8> {
    let ids: Vec<String> = layers.iter().map(|layer| format!("sha256:{}", sha256(layer))).collect();
    let defaults = json!({ "ExposedPorts": { "443/tcp": {}, "80": {}, "53/udp": {} }, "Volumes": null });
    json!({ "os": "linux", "architecture": architecture, "config": defaults, "rootfs": { "diff_ids": ids } })
        .to_string()
        .into()
}

fn archive(folder: &Path, files: &[(&str, &[u8])], links: &[(&str, &str)]) -> PathBuf {
    let path = folder.join("image.tar");
    let mut tar = tar::Builder::new(File::create(&path).unwrap());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, name, *bytes).unwrap();
    }
    for (name, to) in links {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        tar.append_link(&mut header, name, to).unwrap();
    }
    tar.finish().unwrap();
    path
}

fn plain_layers(image: &Image) -> Vec<String> {
    image.layers.iter().map(|layer| decompress(layer.read().unwrap(), &mut io::sink()).unwrap()).collect()
}

#[test]
fn an_image_is_the_same_however_it_was_stored() {
    let folder = tempfile::tempdir().unwrap();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"base").unwrap();
    let gzip = gzip.finish().unwrap();
    let zstd = zstd::encode_all(&b"app"[..], 1).unwrap();
    let manifest =
        json!([{ "Config": "c.json", "Layers": ["a/layer.tar", "./b.tar", "c/layer.tar"] }]).to_string();
    let own = config("amd64", &[b"base", b"app", b"base"]);
    let files =
        [("manifest.json", manifest.as_bytes()), ("c.json", &own), ("a/layer.tar", &gzip), ("b.tar", &zstd)];
    let read =
        Image::open(&archive(folder.path(), &files, &[("c/layer.tar", "../a/layer.tar")]), "arm64").unwrap();
    assert_eq!(plain_layers(&read), read.config.layers);
    assert_eq!(
        (read.config.defaults.ports("tcp"), read.config.defaults.ports("udp")),
        (vec![80, 443], vec![53])
    );

    let written = folder.path().join("written.tar");
    read.write_archive("localhost/own:1", 0, File::create(&written).unwrap()).unwrap();
    let again = Image::open(&written, "amd64").unwrap();
    assert_eq!((plain_layers(&again), again.config.id), (read.config.layers.clone(), sha256(&own)));

    read.write_archive("localhost/own:1", 2, File::create(&written).unwrap()).unwrap();
    let bytes = fs::read(&written).unwrap();
    let holds = |part: &[u8]| memchr::memmem::find(&bytes, part).is_some();
    assert!(holds(&gzip) && !holds(&zstd));
}

#[test]
fn of_several_images_the_one_for_the_platform_counts() {
    let folder = tempfile::tempdir().unwrap();
    let manifest = json!([{ "Config": "1", "Layers": [] }, { "Config": "2", "Layers": null }]).to_string();
    let files =
        [("manifest.json", manifest.as_bytes()), ("1", &config("amd64", &[])), ("2", &config("arm", &[]))];
    let path = archive(folder.path(), &files, &[]);
    assert_eq!(Image::open(&path, "arm/v7").unwrap().config.platform(), "arm/v7");
    assert!(Image::open(&path, "arm64").unwrap_err().to_string().contains("2 images, 0 of them for arm64"));
}

#[test]
fn a_bad_archive_says_what_is_wrong() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text, expected) in [
        ("manifest.json", "[", "manifest.json is damaged"),
        ("manifest.json", r#"[{"Config":"gone"}]"#, "no complete image"),
        ("index.json", r#"{"manifests":[{"digest":"sha256:../x"}]}"#, "SHA-256"),
    ] {
        let why = Image::open(&archive(folder.path(), &[(name, text.as_bytes())], &[]), "amd64").unwrap_err();
        assert!(why.to_string().contains(expected), "{why}");
    }
}
