#!/usr/bin/python3
"""Writes docs/reference from the API definition and the built client.

With --check, changes nothing and fails if a file is out of date or the OpenAPI file is invalid.
"""
import argparse
import subprocess
import sys

import cli_page
import grpc_page
import openapi
from api_definition import ROOT, Definition

REFERENCE = ROOT / "docs" / "reference"
# JSON::Validator (libjson-validator-perl) includes the official OpenAPI schema.
VALIDATE = ('my @errors = @{JSON::Validator::Schema::OpenAPIv3->new(shift)->errors}; print "$_\\n" for @errors; '
            "exit !!@errors")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("covey", help="path of the built `covey` program")
    parser.add_argument("--check", action="store_true")
    options = parser.parse_args()
    api = Definition()
    pages = {"openapi.json": openapi.render(api), "grpc.md": grpc_page.render(api),
             "cli.md": cli_page.render(options.covey)}
    stale = [name for name, text in pages.items()
             if not (REFERENCE / name).exists() or (REFERENCE / name).read_text(encoding="utf-8") != text]
    if not options.check:
        for name in stale:
            (REFERENCE / name).write_text(pages[name], encoding="utf-8")
        return 0
    for name in stale:
        print(f"docs/reference/{name} is out of date; run `tests/lint fix` after building")
    invalid = subprocess.run(["perl", "-MJSON::Validator::Schema::OpenAPIv3", "-e", VALIDATE,
                              str(REFERENCE / "openapi.json")], check=False).returncode
    return 1 if stale or invalid else 0


if __name__ == "__main__":
    sys.exit(main())
