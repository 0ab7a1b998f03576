"""See README.md. protoc -I PROTO --python_out=. $(cd PROTO && ls covey/v1/*.proto google/api/*.proto)"""
import sys
import threading
from pathlib import Path
from typing import Any

import grpc
from covey.v1 import event_pb2, instance_pb2, operation_pb2


def trusted_channel(address: str, folder: Path) -> grpc.Channel:
    """Mutual TLS. The cluster's certificate contains the members' names, not their addresses."""
    files = [(folder / name).read_bytes() for name in ("cluster.crt", "client.key", "client.crt")]
    options = [("grpc.ssl_target_name_override", "127.0.0.1"), ("grpc.max_receive_message_length", -1)]
    return grpc.secure_channel(address, grpc.ssl_channel_credentials(*files), options=options)


class Cloud:
    """Calls methods by their names in the API definition."""

    def __init__(self, channel: grpc.Channel) -> None:
        self.channel = channel

    def call(self, method: str, request: Any, answer: Any = operation_pb2.Operation) -> Any:
        send = self.channel.unary_unary(method, type(request).SerializeToString, answer.FromString)
        return send(request)

    def done(self, operation: Any) -> Any:
        """Waits for an operation, and raises an error if it fails."""
        ended = self.call("/covey.v1.Operations/WaitOperation", operation_pb2.WaitOperationRequest(id=operation.id))
        if ended.err:
            raise RuntimeError(ended.err)
        return ended

    def attach(self, operation: Any, secret: str, data: bytes | None = None) -> bytes:
        """Opens one stream of a command, sends `data` and the end of input, and returns the output."""
        both = self.channel.stream_stream(
            "/covey.v1.Operations/Connect",
            operation_pb2.StreamFrame.SerializeToString,
            operation_pb2.StreamFrame.FromString,
        )
        frames = [operation_pb2.StreamFrame(id=operation.id, secret=secret)]
        if data is not None:
            frames.append(operation_pb2.StreamFrame(data=data, end=True))
        return b"".join(frame.data for frame in both(iter(frames)))


def main(address: str, folder: str, image: str, name: str) -> None:
    cloud = Cloud(trusted_channel(address, Path(folder)))
    found = cloud.call(
        "/covey.v1.Instances/ListInstances",
        instance_pb2.ListInstancesRequest(recursion=1),
        instance_pb2.ListInstancesResponse,
    )
    print("before:", *sorted(one.name for one in found.instances))

    watch = cloud.channel.unary_stream(
        "/covey.v1.Events/Watch", event_pb2.WatchRequest.SerializeToString, event_pb2.Event.FromString
    )
    events = watch(event_pb2.WatchRequest(type="lifecycle"))
    next(events)  # an empty event confirms the watch; no later event is missed

    source = instance_pb2.InstanceSource(type="image", alias=image)
    create = instance_pb2.CreateInstanceRequest(name=name, source=source)
    cloud.done(cloud.call("/covey.v1.Instances/CreateInstance", create))
    start = instance_pb2.UpdateInstanceStateRequest(name=name, action="start")
    cloud.done(cloud.call("/covey.v1.Instances/UpdateInstanceState", start))
    for event in events:
        print("event:", event.metadata["action"])
        if event.metadata["action"] == "instance-started":
            break

    command = instance_pb2.ExecInstanceRequest(name=name, command=["cat"], wait_for_websocket=True)
    running = cloud.call("/covey.v1.Instances/ExecInstance", command)
    secrets = dict(running.metadata["fds"].items())
    others = [
        threading.Thread(target=cloud.attach, args=(running, secrets[stream], data), daemon=True)
        for stream, data in (("0", b"hello from Python\n"), ("2", None))
    ]
    for thread in others:
        thread.start()
    print("output:", cloud.attach(running, secrets["1"]).decode(), end="")
    print("exit code:", int(cloud.done(running).metadata["return"]))


if __name__ == "__main__":
    main(*sys.argv[1:])
