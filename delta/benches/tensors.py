#!/usr/bin/env python3
"""Writes a GGUF file of random Q8_0 weights, or a fine-tune of the same weights. No server can load it.

The fine-tune has the statistics of adding noise of 1 % of the weights' deviation before they are quantised.
Both are drawn as quantised values, through tables, so that gigabytes take minutes and need no package.
"""

import argparse
import math
import random
import statistics
import struct

Q8_0 = 8
BLOCK_WEIGHTS = 32
BLOCK_BYTES = 2 + BLOCK_WEIGHTS
ROW_WEIGHTS = 4096
ROW_BYTES = ROW_WEIGHTS // BLOCK_WEIGHTS * BLOCK_BYTES
TENSOR_ROWS = 4096
BATCH_ROWS = 64

NOISE = 0.01
# The largest of 32 normal values is about 2.35 deviations, and is stored as 127.
PEAK = 2.35
WEIGHT_DEVIATION = 127 / PEAK
# A stored weight moves by its own noise, by that of its block's scale, and by the rounding of the old value.
WEIGHT_NOISE = math.hypot(NOISE * WEIGHT_DEVIATION, NOISE / PEAK * WEIGHT_DEVIATION, 12**-0.5)
# A 16-bit float is about 1,450 times its last place.
SCALE_NOISE = NOISE / PEAK * 1450


def normal(mean: float, deviation: float, limit: int) -> bytes:
    """Returns the table that turns uniform bytes into normal ones, at most `limit` from the mean."""
    values = (statistics.NormalDist(0, deviation).inv_cdf((byte + 0.5) / 256) for byte in range(256))
    return bytes(round(mean + max(-limit, min(limit, value))) for value in values)


# A weight and its step add up to 128 more than the value. The limits keep the sum from carrying into the next byte.
WEIGHTS = normal(125, WEIGHT_DEVIATION, 124)
WEIGHT_STEPS = normal(3, WEIGHT_NOISE, 3)
SCALE_HIGH_BYTES = normal(13.5, 1.2, 4)
SCALE_STEP_MAX = 20
SCALE_STEPS = normal(SCALE_STEP_MAX, SCALE_NOISE, SCALE_STEP_MAX)
SIGNED_WEIGHTS = bytes((weight - 125) % 256 for weight in WEIGHTS)
SIGNED_SUMS = bytes((total - 128) % 256 for total in range(256))


def number(data: bytes | bytearray) -> int:
    return int.from_bytes(data, "little")


def blocks(size: int, base: random.Random, noise: random.Random | None) -> bytearray:
    count = size // BLOCK_BYTES
    uniform = base.randbytes(size)
    scales = bytearray(2 * count)
    scales[0::2] = uniform[0::BLOCK_BYTES]
    scales[1::2] = uniform[1::BLOCK_BYTES].translate(SCALE_HIGH_BYTES)
    if noise is None:
        data = bytearray(uniform.translate(SIGNED_WEIGHTS))
    else:
        steps = noise.randbytes(size)
        sums = number(uniform.translate(WEIGHTS)) + number(steps.translate(WEIGHT_STEPS))
        data = bytearray(sums.to_bytes(size, "little").translate(SIGNED_SUMS))
        scale_steps = bytearray(2 * count)
        scale_steps[0::2] = steps[0::BLOCK_BYTES].translate(SCALE_STEPS)
        sums = number(scales) + number(scale_steps) - number(bytes([SCALE_STEP_MAX, 0]) * count)
        scales = bytearray(sums.to_bytes(2 * count, "little"))
    data[0::BLOCK_BYTES] = scales[0::2]
    data[1::BLOCK_BYTES] = scales[1::2]
    return data


def text(value: str) -> bytes:
    return struct.pack("<Q", len(value)) + value.encode()


def header(rows: int, name: str) -> bytes:
    firsts = range(0, rows, TENSOR_ROWS)
    metadata = {"general.architecture": "llama", "general.name": name}
    data = b"GGUF" + struct.pack("<IQQ", 3, len(firsts), len(metadata))
    for key, value in metadata.items():
        data += text(key) + struct.pack("<I", 8) + text(value)
    for layer, first in enumerate(firsts):
        data += text(f"blk.{layer}.ffn_up.weight")
        data += struct.pack("<IQQIQ", 2, ROW_WEIGHTS, min(TENSOR_ROWS, rows - first), Q8_0, first * ROW_BYTES)
    return data + bytes(-len(data) % 32)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("out")
    parser.add_argument("bytes", type=float, help="the size of the weights, such as 13e9")
    parser.add_argument("--tuned", action="store_true", help="write the fine-tune")
    parser.add_argument("--seed", type=int, default=0, help="another seed gives an unrelated model")
    args = parser.parse_args()
    rows = math.ceil(args.bytes / ROW_BYTES)
    base = random.Random(f"base {args.seed}")
    noise = random.Random(f"noise {args.seed}") if args.tuned else None
    with open(args.out, "wb") as out:
        out.write(header(rows, "random weights, fine-tuned with noise of 1 %" if args.tuned else "random weights"))
        for first in range(0, rows, BATCH_ROWS):
            out.write(blocks(min(BATCH_ROWS, rows - first) * ROW_BYTES, base, noise))


if __name__ == "__main__":
    main()
