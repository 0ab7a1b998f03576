"""Renders the API definition as an OpenAPI 3 description of the REST gateway.

The JSON mapping is that of proto/rpc/codec.h, and the response envelopes are those of `Reply` in options.proto.
"""
import json
import re
from typing import Any

from api_definition import Definition, Field, Method, Route, short_name

Json = dict[str, Any]
STRING: Json = {"type": "string"}
OBJECT: Json = {"type": "object", "nullable": True}
BINARY: Json = {"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}}
WELL_KNOWN: dict[str, Json] = {
    "string": STRING, "bool": {"type": "boolean"}, "double": {"type": "number"}, "float": {"type": "number"},
    "bytes": {"type": "string", "format": "byte"},
    "google.protobuf.Timestamp": {"type": "string", "format": "date-time"},
    "google.protobuf.Struct": OBJECT, "google.protobuf.Value": {},
    "google.protobuf.ListValue": {"type": "array", "items": {}},
}
FIELD_MASK = "google.protobuf.FieldMask"  # the gateway derives it from the keys of a PATCH body
URL_FIELDS = ("project", "target")  # taken from the query string even when there is a body
UPGRADES = {"events-websocket": "WebSocket", "operation-websocket": "WebSocket", "sftp": "SFTP"}
PARAMETER = re.compile(r"\{([^}]+)\}")


def reference(name: str) -> Json:
    return {"$ref": f"#/components/schemas/{short_name(name)}"}


def described(schema: Json, text: str) -> Json:
    if not text:
        return schema
    return {"allOf": [schema], "description": text} if "$ref" in schema else schema | {"description": text}


def envelope(kind: str, metadata: Json) -> Json:
    properties = {"type": {"type": "string", "enum": [kind]}, "status": STRING, "status_code": {"type": "integer"},
                  "operation": STRING, "metadata": metadata}
    return {"application/json": {"schema": {"type": "object", "properties": properties}}}


class Builder:
    def __init__(self, api: Definition) -> None:
        self.api = api
        self.used: list[str] = []  # messages that need a component

    def type_schema(self, name: str) -> Json:
        if name in self.api.messages:
            if name not in self.used:
                self.used.append(name)
            return reference(name)
        if name in WELL_KNOWN:
            return WELL_KNOWN[name]
        if name in self.api.enums or "int" in name:
            return {"type": "integer", "format": "int64"}
        raise ValueError(f"no JSON schema for the type {name}")

    def field_schema(self, field: Field) -> Json:
        schema = self.type_schema(field.type)
        if field.is_map:
            return {"type": "object", "additionalProperties": schema}
        return {"type": "array", "items": schema} if field.repeated else schema

    def properties(self, fields: list[Field]) -> Json:
        found: Json = {}
        for field in fields:
            inner = self.api.messages.get(field.type)
            if inner is not None and inner.options.get("json_flatten"):
                found |= self.properties(inner.fields)
            elif "header" not in field.options and field.type != FIELD_MASK and not field.is_grpc_only():
                name = field.options.get("body_name", field.json_name)
                found[name] = described(self.field_schema(field), field.comment)
        return found

    def component(self, name: str) -> Json:
        message = self.api.messages[name]
        if message.options.get("json_list"):
            schema = self.field_schema(message.fields[0])
        else:
            schema = {"type": "object", "properties": self.properties(message.fields)}
        return described(schema | {"nullable": True}, message.comment)

    def field_at(self, message: str, dotted: str) -> Field:
        head, _, rest = dotted.partition(".")
        field = next(one for one in self.api.messages[message].fields if one.name == head)
        return self.field_at(field.type, rest) if rest else field

    def request_fields(self, method: Method, route: Route) -> list[Field]:
        """The fields that the path does not set. An upload has its parameters in the message `header`."""
        fields = [inner for field in self.api.messages[method.request].fields
                  for inner in (self.api.messages[field.type].fields if field.name == "header" else [field])]
        return [field for field in fields if field.name not in PARAMETER.findall(route.path)]

    def parameters(self, method: Method, route: Route) -> list[Json]:
        found = []
        for field in self.request_fields(method, route):
            in_url = field.name in URL_FIELDS and not field.options.get("body_only")
            if "header" in field.options:
                place = {"in": "header", "name": field.options["header"]}
            elif "." in field.type or field.is_map or field.type == "bytes" or field.is_grpc_only():
                continue
            elif route.body != "*" or in_url or method.request_streams:
                place = {"in": "query", "name": field.json_name}
            else:
                continue
            found.append(described(place | {"schema": self.field_schema(field)}, field.comment))
        return found

    def request_content(self, method: Method, route: Route) -> Json:
        if method.options.get("raw_body") or method.options.get("special") == "file-import":
            return BINARY
        if route.body == "*":
            fields = [field for field in self.request_fields(method, route)
                      if field.name not in URL_FIELDS or field.options.get("body_only")]
            schema = {"type": "object", "properties": self.properties(fields)}
        elif route.body:
            field = self.field_at(method.request, route.body)
            if field.type == "bytes":
                return BINARY
            schema = self.field_schema(field)
        else:
            return {}
        return {"application/json": {"schema": schema}}

    def responses(self, method: Method) -> Json:
        special, reply = method.options.get("special"), method.options.get("reply", "REPLY_SYNC")
        if special in UPGRADES:
            return {"101": {"description": f"The connection switches to {UPGRADES[special]}."}}
        if special == "file-export":
            return {"200": {"description": "The file.", "content": BINARY}}
        if reply == "REPLY_TEXT":
            return {"200": {"description": "Success.", "content": {"text/plain": {"schema": STRING}}}}
        operation = {"202": {"description": "The operation was started.",
                             "content": envelope("async", self.type_schema("covey.v1.Operation"))}}
        created = {"201": {"description": "Created. The Location header has the URL.",
                           "content": envelope("sync", OBJECT)}}
        empty = {"200": {"description": "Success.", "content": envelope("sync", OBJECT)}}
        if special == "create-certificate":
            return created | operation
        fixed = {"REPLY_ASYNC": operation, "REPLY_CREATED": created, "REPLY_EMPTY": empty,
                 "REPLY_AUTO": (created if "location" in method.options else empty) | operation}
        if reply in fixed:
            return fixed[reply]
        inner = method.options.get("metadata_field")
        schema = (self.field_schema(self.field_at(method.response, inner)) if inner
                  else self.type_schema(method.response))
        if reply == "REPLY_LIST":
            schema = {"anyOf": [{"type": "array", "items": STRING}, schema],
                      "description": "URLs without `recursion`, objects with it."}
        return {"200": {"description": "Success.", "content": envelope("sync", schema)}}

    def add_operation(self, item: Json, method: Method, route: Route) -> None:
        """Methods can share a route and differ in the content type of the request."""
        operation = item.setdefault(route.verb, {
            "tags": [method.service], "summary": method.name, "description": "", "parameters": [],
            "responses": {"default": {"$ref": "#/components/responses/Error"}}})
        operation["description"] = (f"{operation['description']}\n\n{method.comment} "
                                    f"gRPC: {method.service}/{method.name}. Callers: {method.callers()}.").strip()
        known = {(one["in"], one["name"]) for one in operation["parameters"]}
        operation["parameters"] += [one for one in self.parameters(method, route)
                                    if (one["in"], one["name"]) not in known]
        operation["responses"] = self.responses(method) | operation["responses"]
        content = self.request_content(method, route)
        if content:
            operation.setdefault("requestBody", {"content": {}})["content"] |= content

    def paths(self) -> Json:
        paths: Json = {}
        templates: dict[str, str] = {}  # OpenAPI forbids paths that differ only in the names of their parameters
        for method in (method for service in self.api.services for method in service.methods):
            for route in method.routes:
                path = templates.setdefault(PARAMETER.sub("{}", route.path), route.path)
                item = paths.setdefault(path, {"parameters": [
                    {"in": "path", "name": name, "required": True, "schema": STRING}
                    for name in PARAMETER.findall(path)]})
                self.add_operation(item, method, route)
        return dict(sorted(paths.items()))


def render(api: Definition) -> str:
    builder = Builder(api)
    paths = builder.paths()
    schemas = {short_name(name): builder.component(name) for name in builder.used}  # the list grows in this loop
    error = {"type": "object", "properties": {"type": {"type": "string", "enum": ["error"]}, "error": STRING,
                                              "error_code": {"type": "integer"},
                                              "refusal": {"$ref": "#/components/schemas/Refusal"}}}
    return json.dumps({
        "openapi": "3.0.3",
        "info": {"title": "covey REST API", "version": "1.0", "license": {"name": "Apache-2.0"},
                 "description": "Compatible with LXD 5.0. Clients authenticate with a TLS client certificate, or use "
                                "the Unix socket. Generated from proto/covey/v1; do not edit."},
        "tags": [described({"name": service.name}, service.comment) for service in api.services],
        "paths": paths,
        "components": {"schemas": dict(sorted(schemas.items())), "responses": {
            "Error": {"description": "The request failed.", "content": {"application/json": {"schema": error}}}}},
    }, indent=1, ensure_ascii=False) + "\n"
