"""Usage: send.py file|command complete|fails. Prints how the call has ended."""
import sys
import time

import covey
import grpc
from covey import v1

what, how = sys.argv[1:]
instances = v1.InstancesStub(covey.connect())


def requests():
    if what == "file":
        first = v1.WriteInstanceFileRequest(name="c1", path="/conf", data=b"new")
    else:
        first = v1.RunCommandRequest(name="c1", command=["sh", "-c", "cat >/input && cp /input /conf"], stdin=b"new")
    yield first
    assert not first.explicit_end, "the program's message was changed"
    if how == "fails":
        time.sleep(0.5)  # lets the server begin
        raise OSError("read failed")


try:
    if what == "file":
        instances.WriteInstanceFile(requests())
    else:
        list(instances.RunCommand(requests()))
    print("OK")
except grpc.RpcError as error:
    print(error.code().name)
