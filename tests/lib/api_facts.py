"""Describes a tree's API as facts, one per line. A later version is compatible if it still has every fact."""
import pathlib
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "docs" / "tools"))
from api_definition import Definition, short_name  # noqa: E402

REST_REPLY_OPTIONS = ("reply", "metadata_field", "location")
REST_FIELD_OPTIONS = ("header", "body_name", "grpc_only", "enum_of")


def settings(options, names):
    return "".join(f" {name}={options[name]}" for name in names if name in options)


def method_facts(method):
    name = f"{method.service}.{method.name}"
    request = "stream " * method.request_streams + short_name(method.request)
    response = "stream " * method.response_streams + short_name(method.response)
    yield f"method {name}({request}) {response}"
    for route in method.routes:
        body = f" body={route.body}" if route.body else ""
        yield f"route {route.verb.upper()} {route.path} {name}{body}{settings(method.options, REST_REPLY_OPTIONS)}"


def message_facts(message):
    name = short_name(message.name)
    yield " ".join(["message", name, *sorted(message.options)])
    for field in message.fields:
        kind = "map " if field.is_map else "repeated " if field.repeated else ""
        json_name = f" json={field.json_name}" if field.json_name != field.name else ""
        yield (f"field {name}.{field.name}={field.number} {kind}{short_name(field.type)}{json_name}"
               + settings(field.options, REST_FIELD_OPTIONS) + " omit_empty" * ("omit_empty" in field.options))


def definition_facts(root):
    definition = Definition(pathlib.Path(root))
    facts = [fact for service in definition.services for method in service.methods for fact in method_facts(method)]
    facts += [fact for message in definition.messages.values() for fact in message_facts(message)]
    return facts + [f"enum {short_name(enum.name)}.{name}={number}"
                    for enum in definition.enums.values() for name, number, _ in enum.values]


def extension_facts(names):
    return [f"extension {name}" for name in names]
