"""Write a Llama model of 0.5 MB for llama-server: python3 tiny_model.py OUT.gguf.

The model emits random words, some outside ASCII, until max_tokens. Its weights are the same on
every run. To get a tool call, set tool_choice to "required" and logit_bias to {"3": 50, "2": 100},
which favors the tokens that open a call and end a turn.
"""

import random
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

WIDTH = 64
HIDDEN = 128
LAYERS = 2
ALIGNMENT = 32

# GGUF's numbers for the types of metadata and tokens.
UINT32, INT32, FLOAT32, BOOL, STRING, ARRAY = range(4, 10)
NORMAL, UNKNOWN, CONTROL, USER_DEFINED, BYTE = 1, 2, 3, 4, 6

TEXT = "one red fox runs over green hills and sleeps under old trees crème größer 日本 🦊"
WORDS = ["▁" + word for word in TEXT.split()]  # SentencePiece writes a space as ▁
TOKENS = {
    "<unk>": UNKNOWN,
    "<s>": CONTROL,
    "<|im_end|>": CONTROL,
    "<tool_call>\n{": NORMAL,
    "</tool_call>": USER_DEFINED,
    "<|im_start|>": CONTROL,
    **{f"<0x{byte:02X}>": BYTE for byte in range(256)},
    **dict.fromkeys(["▁", *map(chr, range(33, 127)), *WORDS], NORMAL),
}

# llama-server derives the syntax of tool calls from the template.
TEMPLATE = r"""
{%- if tools %}{{ '<|im_start|>system\n' + (tools | tojson) + '<|im_end|>\n' }}{% endif %}
{%- for message in messages %}
    {{- '<|im_start|>' + message.role + '\n' + (message.content or '') }}
    {%- for call in message.tool_calls or [] %}
        {{- '<tool_call>\n{"name": "' + call.function.name + '", "arguments": ' }}
        {{- (call.function.arguments | tojson) + '}\n</tool_call>' }}
    {%- endfor %}
    {{- '<|im_end|>\n' }}
{%- endfor %}
{%- if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif -%}
"""

Scalar = str | int | float
Matrix = list[list[float]]

# A list is an array of the given type.
METADATA: dict[str, tuple[int, Scalar | list[Scalar]]] = {
    "general.architecture": (STRING, "llama"),
    "llama.context_length": (UINT32, 32768),
    "llama.embedding_length": (UINT32, WIDTH),
    "llama.feed_forward_length": (UINT32, HIDDEN),
    "llama.block_count": (UINT32, LAYERS),
    "llama.attention.head_count": (UINT32, 1),
    "llama.attention.layer_norm_rms_epsilon": (FLOAT32, 1e-5),
    "tokenizer.chat_template": (STRING, TEMPLATE),
    "tokenizer.ggml.model": (STRING, "llama"),
    "tokenizer.ggml.tokens": (STRING, list(TOKENS)),
    "tokenizer.ggml.token_type": (INT32, list(TOKENS.values())),
    "tokenizer.ggml.add_space_prefix": (BOOL, False),
    "tokenizer.ggml.bos_token_id": (UINT32, 1),
    "tokenizer.ggml.eos_token_id": (UINT32, 2),
}


def tensors() -> Iterator[tuple[str, Matrix]]:
    generator = random.Random(0)

    def noise(count: int, deviation: float = 0.02) -> list[float]:
        return [generator.gauss(0, deviation) for _ in range(count)]

    # Every embedding has a large first component, and only words gain from it in the output.
    yield "token_embd", [[8, *noise(WIDTH - 1, 1)] for _ in TOKENS]
    yield "output", [[4 if token in WORDS else 0, *noise(WIDTH - 1, 0.1)] for token in TOKENS]
    yield "output_norm", [[1.0] * WIDTH]
    for layer in range(LAYERS):
        for name in ("attn_norm", "ffn_norm"):
            yield f"blk.{layer}.{name}", [[1.0] * WIDTH]
        for name in ("attn_q", "attn_k", "attn_v", "attn_output"):
            yield f"blk.{layer}.{name}", [noise(WIDTH) for _ in range(WIDTH)]
        for name in ("ffn_gate", "ffn_up"):
            yield f"blk.{layer}.{name}", [noise(WIDTH) for _ in range(HIDDEN)]
        yield f"blk.{layer}.ffn_down", [noise(HIDDEN) for _ in range(WIDTH)]


def encode(kind: int, value: Scalar) -> bytes:
    if isinstance(value, str):
        return struct.pack("<Q", len(value.encode())) + value.encode()
    return struct.pack({UINT32: "<I", INT32: "<i", FLOAT32: "<f", BOOL: "<?"}[kind], value)


def align(data: bytes) -> bytes:
    return data + bytes(-len(data) % ALIGNMENT)


def gguf() -> bytes:
    """Return the model in GGUF version 3: metadata, an index of the tensors, and their values."""
    weights = dict(tensors())
    header = struct.pack("<4sIQQ", b"GGUF", 3, len(weights), len(METADATA))
    for key, (kind, value) in METADATA.items():
        header += encode(STRING, key)
        if isinstance(value, list):
            header += struct.pack("<IIQ", ARRAY, kind, len(value)) + b"".join(encode(kind, item) for item in value)
        else:
            header += encode(UINT32, kind) + encode(kind, value)
    data = b""
    for name, rows in weights.items():
        # Two dimensions, their sizes, the element type (0 is float32), and the offset.
        header += encode(STRING, f"{name}.weight") + struct.pack("<IQQIQ", 2, len(rows[0]), len(rows), 0, len(data))
        data += align(b"".join(encode(FLOAT32, weight) for row in rows for weight in row))
    return align(header) + data


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: tiny_model.py OUT.gguf")
    Path(sys.argv[1]).write_bytes(gguf())
