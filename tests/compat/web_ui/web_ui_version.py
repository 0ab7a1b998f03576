"""The web UI launches and updates an application; gateway/ui/test/version.js has the steps."""
import pathlib
import socket

from application_host import IDLE, fetch, wait_for_log
from browser import Host, run_script
from harness import Cluster, main, test
from oci_images import base_layer, directory, entry, layer, shell
from oci_registry import Registry


@test(300, cost="long")
def web_ui_new_version():
    cluster = Cluster(1)
    host = Host(cluster)
    with Registry() as registry, socket.create_server(("127.0.0.1", 0)) as taken:
        for version in "12":
            script = f'date >/state/x; httpd -h /www; echo "version {version}|$A|${{EMPTY-unset}}|$PEM|"; {IDLE}'
            files = layer(entry("www/index.html", f"page {version}"), directory("state"))
            registry.push(f"web:{version}", [base_layer(), files], shell(script) | {"Volumes": {"/state": {}}})
        host.sources = lambda: {"registry": registry.url, "takenPort": taken.getsockname()[1],
                                "certificate": pathlib.Path(registry.certificate).read_text()}
        run_script(cluster, "version.js", host=host)
    wait_for_log(cluster[1], "web", "version 2|a b||it's\ntwo|")
    assert cluster[1].covey("exec", "web", "--", "sh", "-c", 'echo "$KEY|$x"').stdout == "one\nx=y|\n"
    assert fetch("http://127.0.0.1:18080/") == "page 1", "the volume has the files of the first version"


main()
