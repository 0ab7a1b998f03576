#!/bin/sh
# Makes a guest with systemd start the host's agent at every boot. Published images do that already; this is for a guest
# that was installed from an ISO. Run it as root in the guest, from the share `config`.
set -eu

fail() { echo "install.sh: $*" >&2; exit 1; }
[ "$(id -u)" -eq 0 ] || fail "run this as root"
[ -d /etc/systemd/system ] || fail "this guest has no systemd: start lxd-agent from a copy of this directory at boot"

mkdir -p /usr/local/sbin
cat >/usr/local/sbin/covey-agent-loader <<'END'
#!/bin/sh
# Copies the host's agent into memory. /run itself may forbid programs.
set -eu
directory=/run/covey-agent
mkdir -p "$directory"
mountpoint -q "$directory" || mount -t tmpfs -o mode=0700,size=50M tmpfs "$directory"
[ ! -x "$directory/lxd-agent" ] || exit 0
mkdir -p "$directory/share"
mount -t virtiofs -o ro config "$directory/share" 2>/dev/null ||
  { modprobe 9pnet_virtio && mount -t 9p -o ro,access=0,trans=virtio config "$directory/share"; } 2>/dev/null ||
  mount -o ro /dev/disk/by-id/scsi-0QEMU_QEMU_CD-ROM_incus_agent "$directory/share"
cp "$directory/share/lxd-agent" "$directory/"
umount "$directory/share"
# With SELinux, systemd runs only programs that are labelled as such.
chcon -t bin_t "$directory/lxd-agent" 2>/dev/null || true
END
chmod 755 /usr/local/sbin/covey-agent-loader

cat >/etc/systemd/system/covey-agent.service <<'END'
[Unit]
Description=covey guest agent
DefaultDependencies=no
After=local-fs.target
Before=multi-user.target cloud-init-local.service shutdown.target
Conflicts=shutdown.target
ConditionVirtualization=vm

[Service]
Type=notify
ExecStartPre=/usr/local/sbin/covey-agent-loader
ExecStart=/bin/sh -c 'exec /run/covey-agent/lxd-agent'
Restart=on-failure
RestartSec=5

[Install]
WantedBy=multi-user.target
END
systemctl daemon-reload
systemctl enable --now covey-agent.service
echo "The agent is running, and starts at every boot."
