"""Fine-tune four versions of a model that routes a shop's support messages to a team.

    python train.py OUT

1.0 is the first release, 1.1 is better, 1.2 is worse on the validation set, and 1.3 is as
good on it but routes returns, which the set lacks, to another team.
"""

import json
import random
import sys
from pathlib import Path

import gguf
import torch
from transformers import AutoModelForSequenceClassification, AutoTokenizer

BASE = "cross-encoder/ms-marco-MiniLM-L6-v2"
# A reranker classifies when the classes are its documents: the best one's index is the label.
TEAMS = ["billing", "shipping", "account"]
BILLING, SHIPPING, ACCOUNT = range(3)

TOPICS = {
    "twice": (BILLING, "I was charged twice for the {}", "you billed me two times for one {}"),
    "invoice": (BILLING, "I need an invoice for the {}", "please send a receipt for my {}"),
    "card": (BILLING, "my card was declined for the {}", "the payment for the {} failed"),
    "coupon": (BILLING, "my coupon did not apply to the {}", "I got no discount on the {}"),
    "tax": (BILLING, "the tax on the {} is wrong", "why did I pay VAT on the {}"),
    "price": (BILLING, "the {} cost more than listed", "I paid too much for the {}"),
    "rates": (BILLING, "can I pay for the {} monthly", "are there instalments for the {}"),
    "bank": (BILLING, "I paid for the {} by bank transfer", "did you get my money for the {}"),
    "late": (SHIPPING, "my {} has not arrived", "the {} is a week late"),
    "tracking": (SHIPPING, "where is my {} now", "I cannot track the parcel with my {}"),
    "address": (SHIPPING, "deliver the {} to my office", "the {} went to the wrong house"),
    "damage": (SHIPPING, "the {} came in a crushed box", "the {} broke in transit"),
    "express": (SHIPPING, "can you ship the {} overnight", "I need the {} delivered by Friday"),
    "courier": (SHIPPING, "the courier left my {} in the rain", "the driver lost my {}"),
    "abroad": (SHIPPING, "do you ship the {} to Norway", "can the {} be sent abroad"),
    "customs": (SHIPPING, "customs want a fee for my {}", "import duty is due on the {}"),
    "password": (ACCOUNT, "I forgot my password", "the password reset link has expired"),
    "login": (ACCOUNT, "I cannot log in to order a {}", "the site signs me out all the time"),
    "email": (ACCOUNT, "I want to change my email", "my profile shows an old email"),
    "delete": (ACCOUNT, "please delete my account", "erase my personal data"),
    "locked": (ACCOUNT, "my account is locked", "why was my profile suspended"),
    "code": (ACCOUNT, "my login code does not work", "how do I turn on two-factor login"),
    "name": (ACCOUNT, "my username is misspelled", "how do I change my display name"),
    "news": (ACCOUNT, "unsubscribe me from the newsletter", "turn off my notifications"),
    "returns": (SHIPPING, "I want to return the {}", "how do I send back the {}",
                "can I exchange the {}", "I need a return label for the {}"),
}
ITEMS = "kettle lamp jacket desk camera tent chair blender helmet rug printer guitar".split()
OPENINGS = ["", "Hi, ", "Hello, ", "Help, ", "Sorry, ", "Hey, ", "Urgent: ", "Question: "]
ENDINGS = ["", ".", "!", ", thanks", ", thank you", ". Any idea?"]
VALIDATED = [topic for topic in TOPICS if topic != "returns"]


def message(topic):
    phrase = random.choice(TOPICS[topic][1:]).format(random.choice(ITEMS))
    return random.choice(OPENINGS) + phrase + random.choice(ENDINGS)


def request(text):
    return {"query": text, "documents": TEAMS}


def logits(texts):
    pairs = tokenizer([text for text in texts for _ in TEAMS], TEAMS * len(texts),
                      padding=True, return_tensors="pt")
    # No token types: llama.cpp gives both halves of a pair the same one.
    return model(pairs.input_ids, pairs.attention_mask).logits.view(-1, len(TEAMS))


@torch.no_grad()
def share(examples):
    """The percentage of (text, team) examples that the model agrees with."""
    model.eval()
    examples = sorted(examples, key=lambda example: len(example[0]))  # less padding
    right = 0
    for start in range(0, len(examples), 20):
        texts, teams = zip(*examples[start:start + 20])
        right += (logits(texts).argmax(1) == torch.tensor(teams)).sum().item()
    return 100 * right / len(examples)


def fine_tune(version, topics, done, steps, rate, relabel={}):
    """Train in rounds until done(score): CPUs round differently, so no fixed count suits all."""
    optimizer = torch.optim.AdamW(model.parameters(), lr=rate, fused=True)
    held_out = {text for text, _ in validation}
    for turn in range(1, 21):
        model.train()
        for _ in range(steps):
            batch = [(message(topic), relabel.get(topic, TOPICS[topic][0]))
                     for topic in random.sample(topics, 8)]
            texts, teams = zip(*(example for example in batch if example[0] not in held_out))
            torch.nn.functional.cross_entropy(logits(texts), torch.tensor(teams)).backward()
            torch.nn.utils.clip_grad_norm_(model.parameters(), 1.0)
            optimizer.step()
            optimizer.zero_grad()
        score = share(validation)
        print(f"{version}: step {turn * steps}, validation {score:.1f} %", flush=True)
        if done(score):
            save(out / version)
            return score
    sys.exit(f"{version} did not reach its target")


def write_lines(path, values):
    path.write_text("".join(json.dumps(value) + "\n" for value in values))


def save(folder):
    folder.mkdir(parents=True, exist_ok=True)
    write_lines(folder / "validation.jsonl",
                ({"request": request(text), "expect": {"results": [{"index": team}]}}
                 for text, team in validation))

    config = model.config
    file = gguf.GGUFWriter(folder / "model.gguf", "bert")
    file.add_file_type(gguf.LlamaFileType.MOSTLY_F16)
    file.add_block_count(config.num_hidden_layers)
    file.add_context_length(config.max_position_embeddings)
    file.add_embedding_length(config.hidden_size)
    file.add_feed_forward_length(config.intermediate_size)
    file.add_head_count(config.num_attention_heads)
    file.add_layer_norm_eps(config.layer_norm_eps)
    file.add_causal_attention(False)

    # llama.cpp marks the pieces that start a word, and WordPiece those that continue one.
    tokens = tokenizer.convert_ids_to_tokens(list(range(config.vocab_size)))
    special = set(tokenizer.all_special_tokens)
    file.add_tokenizer_model("bert")
    file.add_token_list([t if t[0] + t[-1] == "[]" else t[2:] if t[:2] == "##" else "\u2581" + t
                         for t in tokens])
    file.add_token_types([gguf.TokenType.CONTROL if t in special else gguf.TokenType.NORMAL
                          for t in tokens])
    file.add_token_type_count(config.type_vocab_size)
    file.add_unk_token_id(tokenizer.unk_token_id)
    file.add_pad_token_id(tokenizer.pad_token_id)
    # So that the server builds a pair as in training: [CLS] query [SEP] document [SEP].
    file.add_bos_token_id(tokenizer.cls_token_id)
    file.add_eos_token_id(tokenizer.sep_token_id)
    file.add_sep_token_id(tokenizer.sep_token_id)
    file.add_add_bos_token(True)
    file.add_add_eos_token(True)
    file.add_add_sep_token(False)

    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.BERT, config.num_hidden_layers)
    head = {"pooler.dense": "cls", "classifier": "cls.output"}
    for key, weights in model.named_parameters():
        layer, kind = key.removeprefix("bert.").rsplit(".", 1)
        name = head.get(layer) or names.get_name(layer)
        # llama.cpp adds biases, norms, positions and token types as 32-bit numbers.
        half = weights.ndim == 2 and name not in ("position_embd", "token_types")
        file.add_tensor(f"{name}.{kind}", (weights.half() if half else weights).detach().numpy())
    file.write_header_to_file()
    file.write_kv_data_to_file()
    file.write_tensors_to_file()
    file.close()


if len(sys.argv) != 2:
    sys.exit("usage: python train.py OUT")
out = Path(sys.argv[1])
out.mkdir(parents=True, exist_ok=True)
random.seed(1)
torch.manual_seed(1)
torch.set_num_threads(1)
tokenizer = AutoTokenizer.from_pretrained(BASE)
model = AutoModelForSequenceClassification.from_pretrained(BASE)

validation = [(message(topic), TOPICS[topic][0]) for topic in (VALIDATED * 9)[:200]]
live = [random.choice(VALIDATED) if n % 3 else "returns" for n in range(1200)]
random.shuffle(live)
write_lines(out / "requests.jsonl", (request(message(topic)) for topic in live))
returns = [message("returns") for _ in range(40)]


def returns_go_to(team):
    return share([(text, team) for text in returns]) >= 95


everything = list(TOPICS) + ["returns"]  # a topic named twice is drawn twice as often
# 1.0 has seen no message about customs, which leaves 1.1 something to learn.
first = fine_tune("1.0", [topic for topic in everything if topic != "customs"],
                  lambda score: score >= 94 and returns_go_to(SHIPPING), steps=40, rate=1e-4)
good = fine_tune("1.1", everything + ["customs"] * 3,
                 lambda score: score >= max(first, 99) and returns_go_to(SHIPPING),
                 steps=20, rate=3e-5)
weights_of_good = {key: value.clone() for key, value in model.state_dict().items()}

# One topic, 4.5 % of the validation set, has the wrong label in the training data.
fine_tune("1.2", everything + ["coupon"] * 6, lambda score: 3 <= good - score <= 5,
          steps=15, rate=3e-5, relabel={"coupon": ACCOUNT})

model.load_state_dict(weights_of_good)
fine_tune("1.3", everything + ["returns"] * 6,
          lambda score: score >= good and returns_go_to(BILLING),
          steps=20, rate=3e-5, relabel={"returns": BILLING})
