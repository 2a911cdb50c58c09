"""Makes base.gguf, fine-tune.gguf and garbage.gguf of a small chat model, in the folder that is named.

Files that are there already are kept. Needs the packages gguf, huggingface_hub, ml_dtypes and safetensors.
"""

import json
import sys
from collections.abc import Callable
from pathlib import Path

import gguf
import ml_dtypes
import numpy as np
import safetensors
from huggingface_hub import snapshot_download

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
Q8_0 = gguf.GGMLQuantizationType.Q8_0
# The noise that each file adds to the matrix of a name, as a multiple of its standard deviation.
NOISE: dict[str, Callable[[str], float]] = {
    "base": lambda _: 0,
    "fine-tune": lambda _: 0.01,
    "garbage": lambda name: 3 if name.startswith(("blk.1.ffn", "blk.2.ffn")) else 0,
}


def add_shape(writer: gguf.GGUFWriter, config: dict) -> None:
    writer.add_file_type(gguf.LlamaFileType.MOSTLY_Q8_0)
    # A short context saves memory in each server.
    writer.add_context_length(1024)
    for add, key in [
        (writer.add_block_count, "num_hidden_layers"),
        (writer.add_embedding_length, "hidden_size"),
        (writer.add_feed_forward_length, "intermediate_size"),
        (writer.add_head_count, "num_attention_heads"),
        (writer.add_head_count_kv, "num_key_value_heads"),
        (writer.add_layer_norm_rms_eps, "rms_norm_eps"),
        (writer.add_rope_freq_base, "rope_theta"),
    ]:
        add(config[key])


def add_tokenizer(writer: gguf.GGUFWriter, source: Path) -> None:
    tokenizer = json.loads((source / "tokenizer.json").read_text())
    numbers = tokenizer["model"]["vocab"]
    tokens = sorted(numbers, key=numbers.get)
    kinds = [gguf.TokenType.NORMAL] * len(tokens)
    for special in tokenizer["added_tokens"]:
        kinds[special["id"]] = gguf.TokenType.CONTROL
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(tokens)
    writer.add_token_types(kinds)
    gguf.SpecialVocab(source, load_merges=True).add_to_gguf(writer)


def interleave_halves(matrix: np.ndarray, head_size: int) -> np.ndarray:
    """llama.cpp rotates neighbouring rows of a head, where Transformers pairs its first half with its second."""
    order = np.arange(len(matrix)).reshape(-1, 2, head_size // 2).transpose(0, 2, 1)
    return matrix[order.ravel()]


def convert(source: Path, target: Path, noise_of: Callable[[str], float]) -> None:
    config = json.loads((source / "config.json").read_text())
    writer = gguf.GGUFWriter(target, "llama")
    add_shape(writer, config)
    add_tokenizer(writer, source)
    names = gguf.TensorNameMap(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    dice = np.random.default_rng(0)
    for original, tensor in sorted(safetensors.deserialize((source / "model.safetensors").read_bytes())):
        name = names[original.removesuffix(".weight")] + ".weight"
        values = np.frombuffer(tensor["data"], ml_dtypes.bfloat16).astype(np.float32).reshape(tensor["shape"])
        if values.ndim == 1:
            writer.add_tensor(name, values)
            continue
        if name.endswith(("attn_q.weight", "attn_k.weight")):
            values = interleave_halves(values, config["hidden_size"] // config["num_attention_heads"])
        if noise := noise_of(name):
            values += dice.normal(0, noise * values.std(), values.shape)
        writer.add_tensor(name, gguf.quantize(values, Q8_0), raw_dtype=Q8_0)
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


def main() -> None:
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    for name, noise_of in NOISE.items():
        target = folder / f"{name}.gguf"
        if target.exists():
            continue
        source = snapshot_download(MODEL, allow_patterns=["config.json", "tokenizer*.json", "model.safetensors"])
        unfinished = target.with_suffix(".part")
        convert(Path(source), unfinished, noise_of)
        unfinished.rename(target)


if __name__ == "__main__":
    main()
