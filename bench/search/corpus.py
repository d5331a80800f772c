"""Real text for the search benchmarks, and its embeddings.

The text is from two Debian dictionaries: GCIDE (`dict-gcide`, GPL) and Princeton University's WordNet (`dict-wn`).
Needs numpy, onnxruntime, huggingface_hub and `tokenizers<1`.
"""

import gzip
import random
import re
from pathlib import Path

import numpy as np
import onnxruntime  # type: ignore[import-not-found]
from huggingface_hub import hf_hub_download  # type: ignore[import-not-found]
from numpy.typing import NDArray
from tokenizers import Tokenizer  # type: ignore[import-not-found]

DICTIONARIES = Path("/usr/share/dictd")
MODEL = "Xenova/all-MiniLM-L6-v2"
DIMENSIONS = 384
BATCH = 64


def paragraphs(name: str, separator: str) -> list[str]:
    text = gzip.decompress((DICTIONARIES / f"{name}.dict.dz").read_bytes()).decode(errors="ignore")
    text = re.sub(r"\[[^\]]*\]|\\[^\\\n]*\\|[{}]", "", text)
    return [" ".join(part.split()) for part in re.split(separator, text)]


def passages() -> list[str]:
    """Distinct definitions and quotations of at least five words, in a fixed random order."""
    parts = paragraphs("gcide", r"\n\s*\n") + paragraphs("wn", r"\n\s+(?:[a-z]+ )?\d+: ")
    distinct = sorted({part for part in parts if part.count(" ") >= 4})
    random.Random(1).shuffle(distinct)
    return distinct


def documents(count: int) -> list[str]:
    """Each document joins three random passages."""
    parts, source = passages(), random.Random(2)
    return [" ".join(source.sample(parts, 3)) for _ in range(count)]


def embeddings(count: int, cache: Path, threads: int) -> NDArray[np.float32]:
    """Unit vectors of the first short passages. They take minutes to compute, so they are kept in `cache`."""
    file = cache / f"embeddings-{count}.npy"
    if file.exists():
        return np.asarray(np.load(file), dtype=np.float32)
    texts = [text for text in passages() if len(text) <= 80][:count]
    if len(texts) < count:
        raise SystemExit(f"the dictionaries have only {len(texts)} short passages")
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = threads
    model = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"), options)
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    tokenizer.no_padding()
    tokens = [encoding.ids for encoding in tokenizer.encode_batch(texts)]
    by_length: dict[int, list[int]] = {}
    for number, ids in enumerate(tokens):
        by_length.setdefault(len(ids), []).append(number)
    vectors = np.zeros((count, DIMENSIONS), dtype=np.float32)
    for numbers in by_length.values():
        for start in range(0, len(numbers), BATCH):
            batch = numbers[start : start + BATCH]
            ids = np.array([tokens[number] for number in batch], dtype=np.int64)
            inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
            vectors[batch] = model.run(None, inputs)[0].mean(axis=1)
    vectors /= np.linalg.norm(vectors, axis=1, keepdims=True)
    np.save(file, vectors)
    return vectors
