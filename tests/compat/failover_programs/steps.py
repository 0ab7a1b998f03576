"""Connects with COVEY_TOKEN, runs each step that standard input names, and prints how it has ended."""
import os
import sys

import grpc
from covey import connect, v1

channel = connect(token=os.environ["COVEY_TOKEN"])
instances, name = v1.InstancesStub(channel), sys.argv[1]


def cycle():
    instances.LaunchInstance(v1.LaunchInstanceRequest(name=name, image="busybox"))
    assert instances.StopInstance(v1.StopInstanceRequest(name=name, force=True)).status == "Stopped"
    instances.DestroyInstance(v1.DestroyInstanceRequest(name=name))


def set_own_key():
    request = v1.UpdateServerRequest(update_mask={"paths": ["config"]})
    request.config["core.bgp_routerid"] = "10.0.0.1"
    v1.ServerStub(channel).UpdateServer(request)


def wait_for_stop():
    instances.WaitInstance(v1.WaitInstanceRequest(name=name, condition="INSTANCE_CONDITION_STOPPED",
                                                  timeout_seconds=20))


def wait_for_operation():
    v1.OperationsStub(channel).WaitOperation(v1.WaitOperationRequest(id=name, timeout="20"))


def refresh():
    instances.CreateInstance(v1.CreateInstanceRequest(name=name, source={"type": "copy", "refresh": True}))


STEPS = {"cycle": cycle, "set": set_own_key, "list": lambda: instances.ListInstances(v1.ListInstancesRequest()),
         "instance": wait_for_stop, "operation": wait_for_operation, "refresh": refresh}
for line in sys.stdin:
    try:
        STEPS[line.strip()]()
        print("OK", flush=True)
    except grpc.RpcError as error:
        print(error.code().name, repr(error.details()), flush=True)
