"""Reads the resources of the manual's Terraform example. It knows only the part of HCL that the example uses."""
import collections
import json
import re

TOKEN = re.compile(r'"(?:[^"\\]|\\.)*"|#[^\n]*|[\w.-]+|[^\s,]')


def read_value(tokens, known):
    token = tokens.popleft()
    if token == "{":
        return read_body(tokens, known)
    if token == "[":
        items = []
        while tokens[0] != "]":
            items.append(read_value(tokens, known))
        tokens.popleft()
        return items
    if token.startswith('"') or token in ("true", "false") or token.isdigit():
        return json.loads(token)
    address, _, attribute = token.rpartition(".")
    return None if address == "var" else known[address][attribute]


def read_body(tokens, known):
    """The attributes up to the closing brace. The blocks of one name become a list; resources are added to `known`."""
    body = {}
    while tokens and (name := tokens.popleft().strip('"')) != "}":
        labels = []
        while (token := tokens.popleft()) not in ("=", "{"):
            labels.append(json.loads(token))
        if token == "=":
            body[name] = read_value(tokens, known)
        elif name == "resource":
            known[".".join(labels)] = read_body(tokens, known)
        elif name in ("variable", "output"):
            while tokens.popleft() != "}":
                pass
        else:
            body.setdefault(name, []).append(read_body(tokens, known))
    return body


def resources(text, prefix):
    """Maps the addresses, without the provider's prefix, to their attributes."""
    known = {}
    read_body(collections.deque(token for token in TOKEN.findall(text) if not token.startswith("#")), known)
    return {address.removeprefix(prefix): attributes for address, attributes in known.items()}
