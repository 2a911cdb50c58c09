# Builds a Modelfile into the release, with an Ollama server of its own. `swell deploy` runs this.
# usage: sh ollama-create.sh NAME MODELFILE
set -eu
command -v ollama >/dev/null || { echo "install Ollama on this computer: it builds the model" && exit 1; }
work=$SWELL_OUTPUT/work
store=$SWELL_OUTPUT/models
mkdir -p "$work/blobs" "$store/blobs"

# Prints the files that a manifest names, in its order.
blobs_of() {
    grep -o 'sha256:[0-9a-f]*' "$1" | tr : - | awk '!seen[$0]++'
}

# copy_blobs STORE MANIFEST. Links would not do: Ollama sets the times of these files, which only their owner may.
copy_blobs() {
    blobs_of "$2" | while read -r blob; do
        if [ ! -r "$1/blobs/$blob" ] || [ -e "$work/blobs/$blob" ]; then continue; fi
        cp "$1/blobs/$blob" "$work/blobs"
        # A model with several variants has a manifest for each.
        if head -c 64 "$work/blobs/$blob" | grep -q '"schemaVersion"'; then copy_blobs "$1" "$work/blobs/$blob"; fi
    done
}

# FROM may name a model that this computer has already. Ollama 0.40 and later list theirs in manifests-v2.
tr -d '\r"' <"$2" | awk 'toupper($1) == "FROM" { sub(/.*\//, "", $2); print $2 }' | while read -r base; do
    case $base in *:*) ;; *) base=$base:latest ;; esac
    for known in /usr/share/ollama/.ollama/models "${OLLAMA_MODELS:-${HOME:-}/.ollama/models}"; do
        find "$known/manifests/" "$known/manifests-v2/" -ipath "*/${base%:*}/${base##*:}" 2>/dev/null | while read -r found; do
            [ -f "$found" ] || continue
            copy=$work/${found#"$known"/}
            mkdir -p "${copy%/*}"
            cat "$found" >"$copy"
            copy_blobs "$known" "$copy"
        done
    done
done

OLLAMA_HOST=127.0.0.1:0 OLLAMA_MODELS=$work OLLAMA_NO_CLOUD=1 OLLAMA_NOPRUNE=1 ollama serve >"$work/log" 2>&1 &
server=$!
trap 'kill $server; rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
waited=0
until address=$(grep -so 'Listening on [0-9.:]*' "$work/log"); do
    if ! kill -0 $server || [ $waited = 60 ]; then
        cat "$work/log"
        exit 1
    fi
    sleep 1
    waited=$((waited + 1))
done
# Under a name of its own, the new manifest cannot be mistaken for the one that FROM names.
OLLAMA_HOST=${address##* } ollama create swell-build:latest --file "$2"
built=$(find "$work" -path '*/library/swell-build/latest' | head -n 1)
[ -f "$built" ] || { echo "this version of Ollama keeps its manifests in an unknown place" && exit 1; }

# Every version reads a manifest from here. It names the temporary directory, which would make each build differ.
manifest=$store/manifests/registry.ollama.ai/library/$1/latest
mkdir -p "${manifest%/*}" "$store/manifests-v2"
sed 's/,"from":"[^"]*"//g' "$built" >"$manifest"
echo "Ollama needs this directory, and would remove it if it were empty." >"$store/manifests-v2/README"

# Ollama names files by their content. Under lasting names, the next weights are sent as deltas of these.
count=0
for blob in $(blobs_of "$manifest"); do
    mv "$work/blobs/$blob" "$store/blobs"
    head -c 4 "$store/blobs/$blob" | grep -q GGUF || continue
    count=$((count + 1))
    if [ $count = 1 ]; then weights=weights.gguf; else weights=weights-$count.gguf; fi
    mv "$store/blobs/$blob" "$store/$weights"
    ln -s "../$weights" "$store/blobs/$blob"
done

cat >"$SWELL_OUTPUT/ollama-serve.sh" <<'END'
# Starts Ollama on a store of links into the release. Ollama writes to its store, and a release is read-only.
set -eu
# Two versions may run at once, so each server's store is named after its process.
for old in "$CACHE_DIRECTORY"/ollama-store.*; do
    kill -0 "${old##*.}" 2>/dev/null || rm -rf "$old" || true
done
store=$CACHE_DIRECTORY/ollama-store.$$
rm -rf "$store"
mkdir -p "$store/blobs"
ln -s "$OLLAMA_MODELS"/blobs/* "$store/blobs"
# The manifests stay read-only, so that no client can replace or delete the model.
ln -s "$OLLAMA_MODELS/manifests" "$OLLAMA_MODELS/manifests-v2" "$store"
export OLLAMA_MODELS="$store" OLLAMA_NOPRUNE=1
exec ollama serve
END
