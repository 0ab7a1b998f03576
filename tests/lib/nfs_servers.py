"""Two independent NFS servers, for scenarios in a machine of tests/vm/run. Each has its own network namespace, and
exports the directories of EXPORTS with the options that the owners of a NAS choose."""
import pathlib
import signal
import socket
import subprocess

import harness
from harness import wait_until

ADDRESS, OTHER_ADDRESS, ADDRESS6, NAME = "192.0.2.2", "192.0.2.3", "2001:db8::2", "nas.test"
OWNER = 1000  # to whom the export "mapped" maps all users
EXPORTS = ("open", "squashed", "mapped", "frozen")
GRACE_SECONDS = 10
# The machine's /etc has none of these, and the programs of NFS need them.
ETC = {
    "hosts": f"127.0.0.1 localhost\n{ADDRESS} {NAME}\n",
    "protocols": "tcp 6 TCP\nudp 17 UDP\n",
    "services": "sunrpc 111/tcp\nsunrpc 111/udp\nnfs 2049/tcp\nnfs 2049/udp\n",
    "netconfig": "udp tpi_clts v inet udp - -\ntcp tpi_cots_ord v inet tcp - -\nudp6 tpi_clts v inet6 udp - -\n"
                 "tcp6 tpi_cots_ord v inet6 tcp - -\nlocal tpi_cots_ord - loopback - - -\n",
    "idmapd.conf": "[General]\nDomain = test\n",
}


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


class Server:
    def __init__(self) -> None:
        self.root = pathlib.Path(harness.CURRENT.dir, "nas")
        self.process: subprocess.Popen | None = None
        for name in EXPORTS:
            (self.root / name).mkdir(parents=True)
        for name, text in ETC.items():
            pathlib.Path("/etc", name).write_text(text, encoding="utf-8")
        shell(f"""modprobe -a veth nfsv4; modprobe ipv6 || true; ip netns add nas
            ip link add to-nas up type veth peer name eth0 netns nas
            ip addr add 192.0.2.1/24 dev to-nas; ip addr add 2001:db8::1/64 dev to-nas nodad
            ip -n nas link set lo up; ip -n nas link set eth0 up; ip -n nas addr add {ADDRESS}/24 dev eth0
            ip -n nas addr add {ADDRESS6}/64 dev eth0 nodad""")

    def launch(self, script: str) -> None:
        command = ["nsenter", "--net=/run/netns/nas", "unshare", "--mount", "sh", "-ec", script]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        wait_until(self.listens, 120, "the NFS server", every=0.5)

    def listens(self) -> bool:
        assert self.process is not None and self.process.poll() is None, "the NFS server has exited"
        with socket.socket() as client:
            return client.connect_ex((ADDRESS, 2049)) == 0

    def end(self) -> None:
        assert self.process is not None
        self.process.kill()
        self.process.wait()

    @staticmethod
    def change_address(old: str, new: str) -> None:
        shell(f"ip -n nas addr del {old}/24 dev eth0; ip -n nas addr add {new}/24 dev eth0")


class KernelServer(Server):
    """It hangs like a NAS behind a dead switch: no packet is answered."""

    OPTIONS = {"open": "rw,no_root_squash", "squashed": "rw,root_squash", "frozen": "ro,root_squash",
               "mapped": f"rw,all_squash,anonuid={OWNER},anongid={OWNER}"}

    def start(self, versions: str = "") -> None:
        exports = "".join(f"{self.root / name} *({options},fsid={number},no_subtree_check)\n"
                          for number, (name, options) in enumerate(self.OPTIONS.items(), 1))
        pathlib.Path("/etc/exports").write_text(f"{self.root} *(rw,fsid=0,no_subtree_check)\n{exports}", "utf-8")
        self.launch(f"""modprobe nfsd; mkdir -p /var/lib/nfs/v4recovery; touch /var/lib/nfs/etab /var/lib/nfs/rmtab
            for export in {self.root}/*; do mount --bind $export $export; done # or the parent's options would apply
            mount -t nfsd nfsd /proc/fs/nfsd; exportfs -r
            rpc.nfsd -N 3 -V 4.1 -V 4.2 {versions} --grace-time {GRACE_SECONDS} --lease-time {GRACE_SECONDS} 4
            exec rpc.mountd --foreground -N 3 2>/dev/null""")

    def stop(self) -> None:
        assert self.process is not None
        shell(f"nsenter --target {self.process.pid} --net --mount rpc.nfsd 0")
        self.end()

    @staticmethod
    def hang() -> None:
        shell("ip -n nas route add blackhole 192.0.2.1/32")

    @staticmethod
    def resume() -> None:
        shell("ip -n nas route del blackhole 192.0.2.1/32")


class Ganesha(Server):
    """It hangs like a NAS with a stuck disk: connections are accepted. Its stop is a crash."""

    OPTIONS = {"open": "Access_Type = RW; Squash = None;", "squashed": "Access_Type = RW; Squash = Root;",
               "frozen": "Access_Type = RO; Squash = Root;",
               "mapped": f"Access_Type = RW; Squash = All; Anonymous_Uid = {OWNER}; Anonymous_Gid = {OWNER};"}

    def start(self, minor_versions: str = "0, 1, 2") -> None:
        state = self.root.parent / "ganesha"
        state.mkdir(exist_ok=True)
        exports = "".join(f"EXPORT {{ Export_Id = {number}; Path = {self.root / name}; Pseudo = /{name}; {options} "
                          "SecType = sys; Protocols = 4; FSAL { Name = VFS; } }\n"
                          for number, (name, options) in enumerate(self.OPTIONS.items(), 1))
        (state / "conf").write_text(
            "NFS_CORE_PARAM { Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false; }\n"
            f"NFSV4 {{ Grace_Period = {GRACE_SECONDS}; Lease_Lifetime = {GRACE_SECONDS}; Only_Numeric_Owners = true; "
            f"Minor_Versions = {minor_versions}; RecoveryRoot = {state}; }}\n{exports}", "utf-8")
        self.launch(f"exec ganesha.nfsd -F -f {state}/conf -L {state}/log -p {state}/pid")

    def stop(self) -> None:
        self.end()

    def hang(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGCONT)
