"""See README.md. Needs the wheel of deploy/package-clients."""
import os
import sys
import time
from typing import Any, Iterator

import grpc
from covey import connect, v1


def follow(channel: grpc.Channel, position: int) -> Iterator[Any]:
    """Yields the lifecycle events after `position`, and resumes the stream when its member is lost."""
    while True:
        try:
            for event in v1.EventsStub(channel).Watch(v1.WatchRequest(type="lifecycle", after=position)):
                position = event.number
                yield event.lifecycle
        except grpc.RpcError as error:
            if error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.CANCELLED):
                raise
        time.sleep(1)


def main(image: str, name: str, remote: str = "") -> None:
    channel = connect(remote, token=os.environ.get("COVEY_TOKEN"))
    instances = v1.InstancesStub(channel)
    position = instances.ListInstances(v1.ListInstancesRequest(page_size=1)).event_number
    instance = instances.LaunchInstance(v1.LaunchInstanceRequest(name=name, image=image))
    print("launched on", instance.location)

    command = v1.RunCommandRequest(name=name, command=["cat"], stdin=b"hello from Python\n")
    for part in instances.RunCommand(iter([command])):
        print(part.stdout.decode(), end="")
        if part.HasField("exit_status"):
            print("exit status:", part.exit_status)

    for event in follow(channel, position):
        if event.name == name:
            print("event:", event.action, flush=True)
            if event.action == "instance-deleted":
                break


if __name__ == "__main__":
    main(*sys.argv[1:])
