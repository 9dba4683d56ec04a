"""Make a small model for tests with real engines, without a hub: `python -m benchmarks.live.make_model --out DIR`.

It is a Llama without weights: start the engine with --load-format dummy, which makes them. Run this with the engine's Python.
"""

import argparse
import sys
from pathlib import Path
from string import ascii_lowercase

SPECIAL = {"bos_token": "<s>", "eos_token": "</s>", "pad_token": "<pad>"}
TEMPLATE = "{% for message in messages %}{{ message['role'] }}: {{ message['content'] }}\n{% endfor %}assistant:"


def write_model(out: Path, hidden: int, layers: int, context: int) -> None:
    """Write the config of a Llama, and a tokenizer of every byte and every pair of lower-case letters."""
    from tokenizers import Tokenizer, decoders, models, pre_tokenizers
    from transformers import GenerationConfig, LlamaConfig, PreTrainedTokenizerFast

    pairs = [(first, second) for first in f"Ġ{ascii_lowercase}" for second in ascii_lowercase]
    letters = sorted(pre_tokenizers.ByteLevel.alphabet())
    tokens = [*SPECIAL.values(), *letters, *map("".join, pairs)]
    bpe = Tokenizer(models.BPE({token: index for index, token in enumerate(tokens)}, pairs))
    steps = [pre_tokenizers.Digits(individual_digits=True), pre_tokenizers.ByteLevel(add_prefix_space=False)]
    bpe.pre_tokenizer, bpe.decoder = pre_tokenizers.Sequence(steps), decoders.ByteLevel()
    PreTrainedTokenizerFast(tokenizer_object=bpe, chat_template=TEMPLATE, model_max_length=context, **SPECIAL).save_pretrained(out)
    heads, ends = hidden // 64, {f"{name}_id": index for index, name in enumerate(SPECIAL)}
    sizes = {"hidden_size": hidden, "intermediate_size": hidden * 8 // 3 // 64 * 64, "num_hidden_layers": layers}
    sizes |= {"num_attention_heads": heads, "num_key_value_heads": heads if heads % 4 else heads // 4}
    sizes |= {"max_position_embeddings": context, "vocab_size": len(tokens)}
    LlamaConfig(architectures=["LlamaForCausalLM"], dtype="bfloat16", tie_word_embeddings=True, **sizes, **ends).save_pretrained(
        out
    )
    GenerationConfig(**ends).save_pretrained(out)


def main(words: list[str] | None = None) -> int:
    """Make the model that the command line asks for."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.live.make_model", description=__doc__)
    parser.add_argument("--hidden", type=int, default=128, help="a multiple of 64 (default: %(default)s)")
    parser.add_argument("--layers", type=int, default=2, help="(default: %(default)s)")
    parser.add_argument("--context", type=int, default=4096, help="tokens (default: %(default)s)")
    parser.add_argument("--out", type=Path, required=True, help="folder to write")
    args = parser.parse_args(words)
    write_model(args.out, args.hidden, args.layers, args.context)
    sys.stdout.write(f"wrote {args.out}\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
