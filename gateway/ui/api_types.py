"""Writes the JSON forms of the API's messages as TypeScript types. Usage: api_types.py OUTPUT.d.ts

The mapping is that of proto/rpc/codec.h. `npm run types` calls this program with docs/tools on Python's path.
"""
import json
import sys
from pathlib import Path

from api_definition import Definition, Field, Message, short_name

FIELD_MASK = "google.protobuf.FieldMask"  # the gateway derives it from the keys of a PATCH body
WELL_KNOWN = {
    "string": "string", "bytes": "string", "bool": "boolean", "double": "number", "float": "number",
    "google.protobuf.Timestamp": "string", "google.protobuf.Struct": "Record<string, unknown>",
    "google.protobuf.Value": "unknown", "google.protobuf.ListValue": "unknown[]", "google.protobuf.Any": "unknown",
}


def type_name(name: str) -> str:
    return short_name(name).replace(".", "")


def comment(text: str, indent: str = "") -> str:
    return f"{indent}/** {text.replace('*/', '* /')} */\n" if text else ""


def field_type(api: Definition, field: Field) -> str:
    if field.type in api.messages:
        element = type_name(field.type)
    elif field.type in WELL_KNOWN:
        element = WELL_KNOWN[field.type]
    elif field.type in api.enums or "int" in field.type:
        element = "number"
    else:
        raise ValueError(f"no TypeScript type for {field.type}")
    if field.is_map:
        return f"Record<string, {element}>"
    if field.repeated:
        return f"{element}[]"
    may_be_null = field.type in api.messages or field.type == "google.protobuf.Struct"
    return f"{element} | null" if may_be_null and not field.options.get("omit_empty") else element


def properties(api: Definition, message: Message, optional: bool = False) -> dict[str, str]:
    """The declarations by name. A field with a `body_name` hides the URL parameter of that name."""
    found: dict[str, str] = {}
    for field in sorted(message.fields, key=lambda one: "body_name" in one.options):
        inner = api.messages.get(field.type)
        may_be_absent = optional or bool(field.options.get("omit_empty"))
        if inner is not None and inner.options.get("json_flatten"):
            found = properties(api, inner, may_be_absent) | found
        elif "header" not in field.options and field.type != FIELD_MASK and not field.is_grpc_only():
            name = field.options.get("body_name", field.json_name)
            found[name] = (f"{comment(field.comment, '  ')}  {json.dumps(name)}{'?' * may_be_absent}: "
                           f"{field_type(api, field)};\n")
    return found


def declaration(api: Definition, message: Message) -> str:
    is_list = message.options.get("json_list")
    body = field_type(api, message.fields[0]) if is_list else f"{{\n{''.join(properties(api, message).values())}}}"
    return f"{comment(message.comment)}export type {type_name(message.name)} = {body};\n"


def query_parameters(api: Definition) -> str:
    requests = {method.request for service in api.services for method in service.methods if method.routes}
    names = sorted({field.json_name for name in requests for field in api.messages[name].fields
                    if "." not in field.type and not field.is_map and "header" not in field.options
                    and not field.is_grpc_only()})
    return f"export type QueryParameter = {' | '.join(map(json.dumps, names))};\n"


def main() -> None:
    api, output = Definition(), Path(sys.argv[1])
    parts = ["// Generated from proto/covey/v1 by gateway/ui/api_types.py; do not edit.\n",
             *(declaration(api, message) for message in api.messages.values()), query_parameters(api)]
    output.parent.mkdir(exist_ok=True)
    output.write_text("\n".join(parts), encoding="utf-8")


if __name__ == "__main__":
    main()
