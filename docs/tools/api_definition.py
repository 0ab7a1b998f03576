"""Reads the public API definition (proto/covey/v1) with its comments and options."""
import re
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory  # type: ignore

ROOT = Path(__file__).resolve().parent.parent.parent
PACKAGE = "covey.v1"
Options = dict[str, Any]
CALLERS = {
    "ACCESS_CLOSED": "nobody",
    "ACCESS_ANYONE": "any client; the method checks the caller itself",
    "ACCESS_MEMBER": "cluster members",
}
ROLES = {  # for the other kinds of access
    "ROLE_NONE": "any trusted client",
    "ROLE_VIEWER": "viewers of a project",
    "ROLE_OPERATOR": "operators of a project, including restricted certificates",
    "ROLE_PROJECT_ADMIN": "administrators of a project",
    "ROLE_SERVER_VIEWER": "viewers of the server",
    "ROLE_SERVER_ADMIN": "administrators of the server",
}


@dataclass
class Field:
    name: str
    number: int
    json_name: str
    type: str  # a scalar type, or the full name of a message or enum; for a map, the type of its values
    repeated: bool
    is_map: bool
    comment: str
    options: Options

    def is_grpc_only(self) -> bool:
        return "grpc_only" in self.options or "enum_of" in self.options


@dataclass
class Message:
    name: str
    comment: str
    fields: list[Field]
    options: Options


@dataclass
class Enum:
    name: str
    comment: str
    values: list[tuple[str, int, str]]  # name, number, comment


@dataclass
class Route:
    verb: str
    path: str
    body: str


@dataclass
class Method:
    service: str
    name: str
    comment: str
    request: str
    response: str
    request_streams: bool
    response_streams: bool
    routes: list[Route]
    options: Options

    def callers(self) -> str:
        access = self.options.get("access", "ACCESS_CLOSED")
        return CALLERS.get(access) or ROLES[self.options.get("role", "ROLE_SERVER_ADMIN")]


@dataclass
class Service:
    name: str
    comment: str
    methods: list[Method]


def compile_definition(root: Path) -> Any:
    files = sorted(str(path.relative_to(root / "proto")) for path in (root / "proto/covey/v1").glob("*.proto"))
    with tempfile.NamedTemporaryFile() as out:
        subprocess.run(["protoc", "-I", ".", "--include_imports", "--include_source_info",
                        f"--descriptor_set_out={out.name}", *files], cwd=root / "proto", check=True)
        return descriptor_pb2.FileDescriptorSet.FromString(Path(out.name).read_bytes())


def routes_of(rule: Options) -> list[Route]:
    own = [Route(verb, rule[verb], rule.get("body", "")) for verb in ("get", "put", "post", "patch", "delete")
           if verb in rule]
    if "custom" in rule:
        own.append(Route(rule["custom"]["kind"].lower(), rule["custom"]["path"], rule.get("body", "")))
    return own + [route for more in rule.get("additional_bindings", []) for route in routes_of(more)]


class Definition:
    def __init__(self, root: Path = ROOT) -> None:
        self.services: list[Service] = []
        self.messages: dict[str, Message] = {}
        self.enums: dict[str, Enum] = {}
        self._comments: dict[tuple[int, ...], str] = {}
        files = compile_definition(root).file
        pool = descriptor_pool.DescriptorPool()
        for file in files:
            pool.Add(file)
        self._classes = message_factory.MessageFactory(pool).GetMessages([file.name for file in files])
        for file in files:
            if file.package == PACKAGE and not file.name.endswith("options.proto"):
                self._read_file(file)

    def _options(self, element: Any, extension: str) -> Options:
        parsed = self._classes[element.options.DESCRIPTOR.full_name].FromString(element.options.SerializeToString())
        options: Options = json_format.MessageToDict(parsed, preserving_proto_field_name=True).get(f"[{extension}]", {})
        return options

    def _read_file(self, file: Any) -> None:
        # The numbers in a location's path are field numbers of descriptor.proto.
        self._comments = {
            tuple(place.path): re.sub(r"\s+", " ", f"{place.leading_comments} {place.trailing_comments}").strip()
            for place in file.source_code_info.location}
        for index, message in enumerate(file.message_type):
            self._read_message(message, PACKAGE, (4, index))
        for index, enum in enumerate(file.enum_type):
            self._read_enum(enum, PACKAGE, (5, index))
        for index, service in enumerate(file.service):
            methods = [Method(service.name, method.name, self._comments[6, index, 2, number], method.input_type[1:],
                              method.output_type[1:], method.client_streaming, method.server_streaming,
                              routes_of(self._options(method, "google.api.http")),
                              self._options(method, "covey.v1.rpc"))
                       for number, method in enumerate(service.method)]
            self.services.append(Service(service.name, self._comments[6, index], methods))

    def _read_enum(self, enum: Any, scope: str, path: tuple[int, ...]) -> None:
        name = f"{scope}.{enum.name}"
        self.enums[name] = Enum(name, self._comments[path], [
            (value.name, value.number, self._comments[(*path, 2, index)]) for index, value in enumerate(enum.value)])

    def _read_message(self, message: Any, scope: str, path: tuple[int, ...]) -> None:
        name = f"{scope}.{message.name}"
        map_values = {f".{name}.{one.name}": one.field[1] for one in message.nested_type if one.options.map_entry}
        fields = []
        for index, field in enumerate(message.field):
            value = map_values.get(field.type_name, field)
            scalar = descriptor_pb2.FieldDescriptorProto.Type.Name(value.type).removeprefix("TYPE_").lower()
            # protoc always fills in json_name. REST uses it only where the definition states it.
            json_name = field.json_name if (*path, 2, index, 10) in self._comments else field.name
            fields.append(Field(field.name, field.number, json_name, value.type_name[1:] or scalar,
                                field.label == field.LABEL_REPEATED and value is field, value is not field,
                                self._comments[(*path, 2, index)], self._options(field, "covey.v1.field")))
        self.messages[name] = Message(name, self._comments[path], fields, self._options(message, "covey.v1.message"))
        for index, nested in enumerate(message.nested_type):
            if not nested.options.map_entry:
                self._read_message(nested, name, (*path, 3, index))
        for index, enum in enumerate(message.enum_type):
            self._read_enum(enum, name, (*path, 4, index))


def short_name(name: str) -> str:
    return name.removeprefix(PACKAGE + ".")
