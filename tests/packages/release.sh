# Run by tests/packages/check, with the binaries' folder and a new one to work in.
# Makes a release as the workflow does, but of programs that are already built, and lets apt and install.sh use it.
set -euo pipefail
source "$(dirname "$0")/../harness/all.sh"
binaries=$1 work=$2 server=''
name_failing_lines
clean_up() {
    [ -z "$server" ] || kill "$server"
    for home in "$work"/*.gnupg; do gpgconf --homedir "$home" --kill all; done
}
trap clean_up EXIT
mkdir -p "$work"/{programs,source,served}
cd "$work"
strip_programs "$binaries" programs
version=$(programs/swell --version | cut -d' ' -f2)
[ "$(uname -m)" = x86_64 ] || skip "the test of a release needs an x86-64 machine"

# This copy of the last commit has today's scripts, compiles nothing and does not compress.
git -C "$repository" archive HEAD | tar -x -C source
cp -r "$repository"/{deploy,install.sh} source/
printf '#!/bin/sh\necho %s\n' "$work/programs" >source/deploy/build-static
sed -i 's|deploy/build-packages out|deploy/build-packages --quick out|' source/deploy/build-release
git -C source init --quiet
git -C source add .
git -C source -c user.name=test -c user.email=test@test.invalid -c commit.gpgsign=false commit --quiet --message test

step "a tag must be the version"
refuses "is not the workspace's version, $version" source/deploy/build-release --tag "v$version.1" amd64
refuses "is not the workspace's version" source/deploy/build-release --tag "$version" amd64
[ ! -e amd64 ]

step "a build"
quietly source/deploy/build-release --skip-advisories --tag "v$version" amd64
quietly env --chdir amd64 sha256sum --check --strict SHA256SUMS
says "installed swell $version" sh source/install.sh --from amd64 --to from-build

step "stand-ins for the builds of other machines"
# finish_build FOLDER TARGET
finish_build() {
    (cd "$1" && files=(*) && sha256sum "${files[@]}" >SHA256SUMS)
    jq ".predicate.buildDefinition.internalParameters.target = \"$2\"" amd64/provenance.json >"$1/provenance.json"
}
mkdir arm64 mac
for program in swell swell-sim; do
    # Byte 18 of a program names its architecture.
    { head -c 18 /bin/true && printf '\267' && tail -c +20 /bin/true; } >"arm64/$program"
done
quietly source/deploy/build-packages --quick --native programs arm64 arm64
# The packages of a pre-release have such names.
mv arm64/*.deb "arm64/groundswell_$version~rc1-1_arm64.deb"
finish_build arm64 aarch64-unknown-linux-gnu
cp amd64/ca-certificates.crt arm64/
echo "for a Mac" >mac/swell
finish_build mac aarch64-apple-darwin
# An artifact of a workflow loses its modes.
chmod 644 amd64/* arm64/*

step "builds that do not make a release are refused"
# new_key NAME: prints its secret half.
new_key() {
    mkdir -m 700 "$1.gnupg"
    quietly gpg --homedir "$1.gnupg" --batch --passphrase '' --quick-generate-key "$1" ed25519 sign never
    gpg --homedir "$1.gnupg" --batch --armor --export-secret-keys
}
SIGNING_KEY=$(new_key project)
export SIGNING_KEY
gather=source/deploy/gather-release
SIGNING_KEY='' refuses "SIGNING_KEY is not set" $gather refused arm64
SIGNING_KEY=$(gpg --homedir project.gnupg --armor --export) refuses "cannot sign" $gather refused arm64
refuses "two builds are for linux-aarch64" $gather refused arm64 arm64
refuses "no build is for Linux" $gather refused mac
cp -r mac other
jq '.predicate.buildDefinition.externalParameters.commit = "0"' mac/provenance.json >other/provenance.json
refuses "different commits" $gather refused arm64 other
echo more >>other/swell
refuses "is damaged" $gather refused other
[ ! -e refused ]

step "the release is whole and signed"
python3 -u -m http.server --bind 127.0.0.1 --directory served 0 &>server.log &
server=$!
eventually grep -o 'http://127.0.0.1:[0-9]*' server.log
url=$said/release release=$work/served/release
quietly $gather --address "$url" "$release" amd64 arm64 mac
quietly gpgv --keyring "$release/groundswell.gpg" "$release"/SHA256SUMS{.sig,}
quietly env --chdir "$release" sha256sum --check --strict SHA256SUMS
diff <(cut -c67- "$release/SHA256SUMS" | sort) <(find "$release" -type f ! -name 'SHA256SUMS*' -printf '%f\n' | sort)
cmp amd64/swell "$release/swell-linux-x86_64"
cmp arm64/swell "$release/swell-linux-aarch64"
cmp mac/swell "$release/swell-macos-aarch64"
[ -f "$release/groundswell_$version.rc1-1_arm64.deb" ]
says "public key packet" gpg --homedir project.gnupg --list-packets "$release/groundswell.gpg"
[[ $said != *secret* ]]

step "the image has the program of each platform"
blob() { tar -xOf "$release/groundswell-image.tar" "blobs/${1/://}"; }
list=$(tar -xOf "$release/groundswell-image.tar" index.json | jq -r '.manifests[0].digest')
for architecture in amd64 arm64; do
    manifest=$(blob "$list" | jq -r ".manifests[] | select(.platform.architecture == \"$architecture\") | .digest")
    [ "$(blob "$(blob "$manifest" | jq -r .config.digest)" | jq -r .architecture)" = $architecture ]
    mkdir "image-$architecture"
    blob "$(blob "$manifest" | jq -r '.layers[0].digest')" | tar -xz -C "image-$architecture" usr
    cmp "image-$architecture/usr/bin/swell" $architecture/swell
    [ -x "image-$architecture/usr/bin/swell" ]
done

step "its install.sh knows the address"
says "getting $url/swell-linux-x86_64" sh -c "curl --fail --silent $url/install.sh | sh -s -- --to from-release"
cmp from-release/swell programs/swell

step "apt accepts the repository"
# fresh_apt: an apt that knows only this repository, and nothing of this machine's.
fresh_apt() {
    rm -rf apt
    mkdir -p apt/etc/apt/{apt.conf.d,preferences.d,sources.list.d} apt/var/{lib/apt/lists,cache/apt/archives}/partial
    echo "deb [signed-by=$work/trusted.gpg] $url/ ./" >apt/etc/apt/sources.list
    printf 'Dir "%s"; APT::Sandbox::User "%s"; APT::Architectures { amd64; arm64; };\n' "$work/apt" "$(id -un)" >apt/config
}
apt_get() { APT_CONFIG=$work/apt/config LC_ALL=C env --chdir apt apt-get "$@"; }
cp "$release/groundswell.gpg" trusted.gpg
fresh_apt
quietly apt_get update --error-on=any
quietly apt_get download groundswell:amd64 groundswell:arm64
cmp apt/*_amd64.deb amd64/*.deb
cmp apt/*_arm64.deb arm64/*.deb

step "apt refuses a changed package, list or signature"
deb=$(echo "$release"/*_arm64.deb)
before=$(sha256sum <"$deb")
printf changed | dd of="$deb" bs=1 seek=2000 conv=notrunc status=none
after=$(sha256sum <"$deb")
rm apt/*.deb
refuses "Hash Sum mismatch" apt_get download groundswell:arm64

list_before=$(sha256sum <"$release/Packages")
sed -i "s/${before%% *}/${after%% *}/" "$release/Packages"
list_after=$(sha256sum <"$release/Packages")
fresh_apt
refuses "Hash Sum mismatch" apt_get update --error-on=any

sed -i "s/${list_before%% *}/${list_after%% *}/" "$release/InRelease"
fresh_apt
refuses "is not signed" apt_get update --error-on=any

new_key stranger >/dev/null
sed -n '/^Origin/,/ Packages$/p' "$release/InRelease" >unsigned
gpg --homedir stranger.gnupg --batch --clearsign <unsigned >"$release/InRelease"
fresh_apt
refuses "is not signed" apt_get update --error-on=any
# With that key trusted the same files pass, so it was the signature that apt refused.
gpg --homedir stranger.gnupg --export >trusted.gpg
quietly apt_get update --error-on=any
