#!/usr/bin/env bash
# Builds covey on Debian 13 with the packages that deploy/deps installs there. Then tests the handover of TLS
# connections to that gRPC version, a daemon and a container. Needs root.
# The root directory is in memory. It and the ccache directory are cached in $COVEY_CACHE_DIR (/var/cache/covey).
set -euo pipefail
cd "$(dirname "$0")/../.."
cache=${COVEY_CACHE_DIR:-/var/cache/covey}
root=$1 # an empty directory
kept=$cache/debian-13-$(cat deploy/deps deploy/make-debian-image | sha256sum | cut -c1-16).tar.zst

mount -t tmpfs -o mode=0755,size=6g covey-debian-13 "$root"
mkdir -p "$cache/ccache"
if [ ! -f "$kept" ]; then
  # shellcheck disable=SC2016 # the hooks' shell expands "$1", the new root
  if ! log=$(deploy/make-debian-image --bare trixie "$root" --include=ccache,libcmocka-dev --customize-hook='copy-in deploy/deps /root' \
    --customize-hook='chroot "$1" env COVEY_UI=OFF /root/deps build' 2>&1); then
    tail -n 60 <<<"$log"
    exit 1
  fi
  rm -f "$cache"/debian-13-*.tar.zst
  tar -C "$root" --one-file-system -I 'zstd -1' -cf "$kept.new" .
  mv "$kept.new" "$kept"
else
  tar -C "$root" -I zstd -xpf "$kept"
fi
mkdir -p "$root/covey" "$root/ccache"
git ls-files -z --cached --others --exclude-standard | tar --null -T - --ignore-failed-read -cf - | tar -C "$root/covey" -xf -

# The build gets its own processes, devices and network.
inside=$(cat <<'END'
set -e
mount --make-rprivate /
mount --bind "$1/ccache" "$0/ccache"
mount -t proc proc "$0/proc"
mount -t sysfs sysfs "$0/sys"
mount --rbind /sys/fs/cgroup "$0/sys/fs/cgroup"
mount -t tmpfs tmpfs "$0/dev"
mkdir "$0/dev/pts" "$0/dev/shm"
mount -t devpts -o newinstance,ptmxmode=0666 devpts "$0/dev/pts"
ln -s pts/ptmx "$0/dev/ptmx"
ln -s /proc/self/fd "$0/dev/fd"
while read -r name major minor; do mknod -m 666 "$0/dev/$name" c "$major" "$minor"; done <<NODES
null 1 3
zero 1 5
full 1 7
random 1 8
urandom 1 9
tty 5 0
NODES
ip link set lo up
# A process in a chroot cannot create user namespaces, so chroot is not used.
mkdir -p "$0/former"
cd "$0"
pivot_root . former
umount -l former
exec /covey/tests/compat/on-debian13.sh
END
)
unshare --mount --pid --net --ipc --uts --fork --kill-child bash -c "$inside" "$root" "$cache"
