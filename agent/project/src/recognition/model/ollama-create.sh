# Builds a Modelfile into the release, with an Ollama server of its own. `swell deploy` runs this.
# usage: sh ollama-create.sh NAME MODELFILE
set -eu
command -v ollama >/dev/null || { echo "install Ollama on this computer: it builds the model" && exit 1; }
work=$SWELL_OUTPUT/work
store=$SWELL_OUTPUT/models
mkdir -p "$work/blobs" "$store/blobs"

# FROM may name a model that this computer has already.
for known in /usr/share/ollama/.ollama/models "${OLLAMA_MODELS:-${HOME:-}/.ollama/models}"; do
    if [ -r "$known/manifests" ]; then
        cp -R "$known/manifests" "$work"
        find "$known/blobs/" -name 'sha256-*' ! -name '*partial*' -exec ln -sf {} "$work/blobs" \;
    fi
done

OLLAMA_HOST=127.0.0.1:0 OLLAMA_MODELS=$work OLLAMA_NO_CLOUD=1 ollama serve >"$work/log" 2>&1 &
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
OLLAMA_HOST=${address##* } ollama create "$1:latest" --file "$2"

manifest=manifests/registry.ollama.ai/library/$1/latest
mkdir -p "$store/${manifest%/*}"
# It names the temporary directory, which would make each build differ.
sed 's/,"from":"[^"]*"//g' "$work/$manifest" >"$store/$manifest"
grep -o 'sha256:[0-9a-f]*' "$store/$manifest" | tr : - | sort -u | while read -r blob; do
    if [ -L "$work/blobs/$blob" ]; then
        cp "$work/blobs/$blob" "$store/blobs"
    else
        mv "$work/blobs/$blob" "$store/blobs"
    fi
done

# Ollama names files by their content. Under a lasting name, the next weights are sent as a delta of these.
weights=$(ls -S "$store/blobs" | head -n 1)
mv "$store/blobs/$weights" "$store/weights.gguf"
ln -s ../weights.gguf "$store/blobs/$weights"
