#!/usr/bin/env python3
"""Writes the handler types of the services in .proto files: FILE.proto becomes OUT/FILE.rpc.h.

Each method gets a function type and an adapter for RPC_METHOD (proto/rpc/rpc.h). The message types are read from the
headers that protobuf-c generated. Usage: handler_types.py OUT FILE.proto…
"""
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
METHOD = """
typedef int {name}(struct rpc_call *call, const {request} *request, {response} **response, struct error *err, void *ud);
static inline int {name}__adapter(rpc_typed_handler handler, struct rpc_call *call, const ProtobufCMessage *request,
                                  ProtobufCMessage **response, struct error *err, void *ud)
{{
    {response} *typed = NULL;
    int status = (({name} *)handler)(call, (const {request} *)request, &typed, err, ud);
    *response = (ProtobufCMessage *)typed;
    return status;
}}
"""


def header_text(stem: str, out: Path) -> str:
    definition = re.sub(r"//.*", "", (ROOT / f"{stem}.proto").read_text())
    generated = (out / f"{stem}.pb-c.h").read_text()
    prefix = "Internal" if stem.startswith("covey/internal/") else "Api"
    methods = [f"{prefix}_{service}_{method}"
               for service, body in re.findall(r"^service (\w+) \{$(.*?)^\}$", definition, re.MULTILINE | re.DOTALL)
               for method in re.findall(r"\brpc (\w+)\s*\(", body)]
    types = re.findall(r"void \(\*\w+\)\(\w+_Service \*service,\s+const (\w+) \*input,\s+(\w+)_Closure", generated)
    lines = [f"/* Generated from {stem}.proto. */\n#pragma once\n",
             f'#include "{stem}.pb-c.h"\n#include "proto/rpc/rpc.h"\n']
    lines += [METHOD.format(name=name, request=request, response=response)
              for name, (request, response) in zip(methods, types, strict=True)]
    return "".join(lines)


def main() -> None:
    out = Path(sys.argv[1])
    for file in sys.argv[2:]:
        stem = file.removesuffix(".proto")
        path, text = out / f"{stem}.rpc.h", header_text(stem, out)
        if not path.exists() or path.read_text() != text:  # an unchanged header causes no recompilation
            path.write_text(text)


if __name__ == "__main__":
    main()
