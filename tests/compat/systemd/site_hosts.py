"""Nested systemd hosts that run the build under test, without packages. They are unprivileged containers, so a reboot
or a power-off ends only their own PID namespace. Only here may a test confirm either for a cluster."""
import concurrent.futures
import json
import os
import subprocess

import harness
from harness import ROOT, needs_covey, wait_until
from hosts import GROUPS, NETWORK, Hosts

SECONDS = 300
APT_INSTALL = "apt-get install -o Dpkg::Options::=--force-unsafe-io,confnew --no-install-recommends"
RUN_PACKAGES = '''eval "$(sed -n "/^run_.*=(/,/)/p" "$0")"; echo "${run_packages[@]}"'''
# Instances start at a boot before Hosts.prepare() could run. cloud-init would only slow each boot down.
INSTALL = f"""tar -x --keep-directory-symlink -C /usr
sed -Ei 's|/[^ =]*/bin/covey|/usr/bin/covey|' /usr/lib/systemd/system/covey*.service
cat >/groups <<'END'
{GROUPS}
END
mkdir /etc/systemd/system/covey.service.d
printf '[Service]\\nExecStartPre=/bin/sh /groups\\n' >/etc/systemd/system/covey.service.d/groups.conf
touch /etc/cloud/cloud-init.disabled
systemd-sysusers
systemctl daemon-reload
systemctl enable --now covey"""


class Site(Hosts):
    """The members host1, host2 and so on, with the image `bb`. A single host is not clustered."""

    def __init__(self, count, config=None, packages=()):
        """`packages` become installable."""
        needs_covey("covey's own units")
        super().__init__(count)
        self.numbers = range(1, count + 1)
        for number in self.numbers:
            for namespace in ("/proc/self/ns/pid", "/proc/self/ns/user"):
                assert self.run(number, f"readlink {namespace}").stdout.strip() != os.readlink(namespace)
        self.install(packages)
        self.form(config or {})

    def on_all(self, function):
        with concurrent.futures.ThreadPoolExecutor(self.count) as pool:
            return list(pool.map(function, self.numbers))

    def install(self, packages):
        needed = subprocess.check_output(["bash", "-c", RUN_PACKAGES, os.path.join(ROOT, "deploy", "deps")], text=True)
        self.mirror([], [*needed.split(), *packages])
        tree = os.path.join(self.folder, "tree.tar")
        subprocess.run(["tar", "-C", os.environ["COVEY_PREFIX"], "-cf", tree, "bin", "lib", "libexec", "share"],
                       check=True)
        self.on_all(lambda number: self.run(number, f"{APT_INSTALL} {needed}", seconds=3 * SECONDS))
        self.on_all(lambda number: self.send(number, tree, INSTALL))

    def initialize(self, number, preseed):
        self.run(number, f"covey admin init --preseed <<'END'\n{json.dumps(preseed)}\nEND")

    def form(self, config):
        root = {"type": "disk", "path": "/", "pool": "local"}
        cluster = {"cluster": {"server_name": "host1", "enabled": True}} if self.count > 1 else {}
        self.initialize(1, cluster | {"config": {"core.https_address": f"{NETWORK}.11:8443"} | config,
                                      "storage_pools": [{"name": "local", "driver": "dir"}],
                                      "profiles": [{"name": "default", "devices": {"root": root}}]})
        for number in self.numbers[1:]:
            token = self.run(1, f"covey cluster add host{number} --quiet").stdout.split()[-1]
            self.initialize(number, {"cluster": {"enabled": True, "cluster_token": token,
                                                 "server_address": f"{NETWORK}.{10 + number}:8443"}})
        self.send(1, harness.busybox_image(), "cat >bb.tar.gz; covey image import bb.tar.gz --alias bb")

    def output(self, number, script):
        """Also of a script that fails, or of a host that is off."""
        return self.run(number, script, check=False).stdout

    def fails(self, number, script, text):
        result = self.run(number, script, check=False, seconds=2 * SECONDS)
        assert result.returncode != 0 and text in result.stdout, result.stdout
        return result.stdout

    def await_output(self, number, script, text):
        try:
            wait_until(lambda: text in self.output(number, script), SECONDS, f"{text!r} from {script!r}", every=1)
        except Exception:
            print(self.output(number, f"set +e; journalctl -u covey -n 60 -o cat; {script}"))
            raise

    def boots(self):
        """How often each host has started covey.service."""
        return self.on_all(lambda number: int(self.output(number, "journalctl -u covey | grep -c 'Starting covey.s'")))

    def is_off(self, number):
        return self.outer.rest.get(f"/1.0/instances/host{number}")["status"] == "Stopped"

    def await_off(self, *numbers):
        wait_until(lambda: all(map(self.is_off, numbers)), SECONDS, f"hosts {numbers} to power off", every=1)

    def power_on(self, *numbers):
        self.outer.covey("start", *(f"host{number}" for number in numbers), seconds=SECONDS)

    def cut_power(self, *numbers):
        self.outer.covey("stop", "--force", *(f"host{number}" for number in numbers), seconds=SECONDS)
