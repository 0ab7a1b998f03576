"""Unary gRPC calls for tables of requests. A failure is an exception with the details of its google.rpc.Status."""
import functools
import pathlib

import grpc
from google.protobuf import json_format

from harness import ROOT
from typed_api import SECONDS, Api, definitions, message, unpack


@functools.cache
def _services():
    """The service of each public method."""
    paths = pathlib.Path(ROOT, "proto/covey/v1").glob("*.proto")
    files = [definitions().FindFileByName(f"covey/v1/{path.name}") for path in paths]
    return {method.name: service.name
            for file in files for service in file.services_by_name.values() for method in service.methods}


class Failure(Exception):
    def __init__(self, status):
        details = {one.TypeName(): unpack(one) for one in status.details}
        info, bad, retry = (details.get(f"google.rpc.{name}") for name in ("ErrorInfo", "BadRequest", "RetryInfo"))
        assert info.domain == "covey", info
        self.code = next(code.name for code in grpc.StatusCode if code.value[0] == status.code)
        self.text = status.message
        self.reason = info.reason
        self.refusal = details.get("covey.v1.Refusal")
        self.field = bad.field_violations[0].field if bad else None
        self.retry_seconds = retry.retry_delay.seconds + retry.retry_delay.nanos / 1e9 if retry else None
        super().__init__(f"{self.code} {self.reason} {self.field}: {self.text}")


def failure_of(error):
    packed = dict(error.trailing_metadata()).get("grpc-status-details-bin")
    assert packed, f"no details with {error.code().name} {error.details()}"
    failure = Failure(message("google.rpc.Status").FromString(packed))
    assert (failure.code, failure.text) == (error.code().name, error.details()), failure
    return failure


class DetailedApi:
    def __init__(self, member):
        self.channel = Api(member).channel

    def call(self, name, fields=None, mask=None, request_id=None):
        """Calls a method such as "GetProfile". `fields` is the request in protobuf's JSON form."""
        send, request_type = Api.stub(self.channel.unary_unary, f"{_services()[name]}/{name}")
        request = json_format.ParseDict(fields or {}, request_type())
        if mask is not None:
            request.update_mask.SetInParent()
            request.update_mask.paths.extend(mask)
        try:
            return send(request, timeout=SECONDS, metadata=[("covey-request-id", request_id)] if request_id else [])
        except grpc.RpcError as error:
            raise failure_of(error) from None

    def failure(self, name, fields=None, **options):
        """The Failure of a call that must fail."""
        try:
            response = self.call(name, fields, **options)
        except Failure as failure:
            return failure
        raise AssertionError(f"{name} has accepted {fields} {options}: {response}")
