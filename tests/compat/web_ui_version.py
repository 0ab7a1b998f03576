"""The web UI updates an application; gateway/ui/test/version.js has the steps."""
from application_host import IDLE, wait_for_log
from browser import run_script
from harness import Cluster, main, test
from oci_images import base_layer, shell
from oci_registry import Registry


@test(300)
def web_ui_new_version():
    cluster = Cluster(1)
    with Registry() as registry:
        for version in "12":
            registry.push(f"web:{version}", [base_layer()], shell(f"echo version {version}; {IDLE}"))
        registry.add_remote(cluster[1], "hub")
        cluster[1].covey("launch", "hub:web:1", "web")
        run_script(cluster, "version.js")
    wait_for_log(cluster[1], "web", "version 2")


main()
