"""The inputs of the differential test: each configuration key and device option, with the forms of its values.

A form is a tuple of values. The first is an ordinary value and the second an invalid one; every key gets those two.
The remaining values go to the first key of a scope that has the form, since its other keys share the validator.
Nothing here says what a server must answer: the test compares the answers of two servers.

Placeholders: {dir} is a directory of the test, {url} a web server of the test.
"""
BOOL = ("true", "maybe", "false", "1", "0", "yes", "No", "ON", "off", "TRUE", "t", " true")
NUMBER = ("7", "seven", "0", "-1", "+7", "007", "1.5", "0x10", "4294967295", "4294967296", " 7")
SIZE = ("512MiB", "big", "0", "536870912", "536870912B", "536870912 bytes", "600000kB", "500MB", "1GB", "1TB", "1PB",
        "1EB", "524288KiB", "1GiB", "1TiB", "1PiB", "1EiB", "1.5GiB", "1 GiB", "1G", "1gb", "1KB", "-1GB", "9EiB")
TEXT = ("text", "two\nlines", "with spaces", "ünï", "a=b,c;d", "'\"$x")
WORD = ("word", "two words")
PRIORITY = ("5", "11", "0", "10", "-1", "+5")
EXPIRY = ("2w", "soon", "30S", "5M", "3H", "1d", "1m", "1y", "1M 2H 3d 4w 5m 6y", "1d 1d", "0d", "1d2H", "1D", "1h",
          "1d  2H", " 1d", "-1d", "10")
SCHEDULE = ("@daily", "sometimes", "@hourly", "@midnight", "@weekly", "@monthly", "@annually", "@yearly", "@startup",
            "@never", "@DAILY", "@reboot", "@every 1h", "@daily, @hourly", "@daily,@hourly", "@startup, 0 6 * * *",
            "* * * * *", "0 6 * * *", "*/15 * * * *", "0 0-23/2 * * *", "5/10 * * * *", "0,30 8-18 * * 1-5",
            "0 6 * * *, 0 18 * * *", "0 0 1 jan *", "0 0 * JAN-MAR MON-FRI", "0 0 * * sun,sat", "0 0 ? * 1",
            "0 0 1 * ?", "0 0 * * 0", "0 0 * * 7", "60 * * * *", "0 24 * * *", "0 0 0 * *", "0 0 30 2 *",
            "*/0 * * * *", "*/90 * * * *", "5-1 * * * *", "00 06 * * *", "* * * *", "* * * * * *", "0  6 * * *")
PATTERN = ("snap%d", "{{", "daily", "%d", "a-%d-b", "%d-%d", "{{ creation_date|date:'2006-01-02_15-04-05' }}",
           '{{creation_date|date:"20060102"}}-%d', "{{ creation_date.Format('2006-01-02') }}",
           "{{ creation_date.Unix() }}", "{{ creation_date.Year() }}-%d", "{{ creation_date|date:'Mon'|lower }}",
           "{% if true %}a{% endif %}", "a/b")
COMPRESSION = ("gzip", "nonesuch", "none", "bzip2", "xz", "lzma", "zstd", "gzip -9", "gzip --fast", "xz -T0",
               "xz -9e --threads=2", "zstd -3 --long", "zstd --ultra -22", "squashfs", "gzip --nonesuch", "cat")
ARCHITECTURE = ("x86_64", "z80", "aarch64", "i686", "armv7l", "ppc64le", "s390x", "riscv64", "mips", "amd64", "arm64")
ACTION = ("allow", "permit", "reject", "drop")
ALLOW = ("allow", "managed", "block", "Allow")
MANAGED = ("managed", "some", "allow", "block")
LIST = ("one", "one,,two", "one,two", "one, two")
IPV4 = ("192.0.2.9", "192.0.2", "192.0.2.256", "192.0.2.09", "192.0.2.9/24", "2001:db8::9")
IPV6 = ("2001:db8::9", "2001:db8", "2001:DB8:0:0:0:0:0:9", "2001:0db8::0009", "[2001:db8::9]", "192.0.2.9")
NETWORKS4 = ("192.0.2.0/24", "192.0.2.0", "192.0.2.0/25,198.51.100.7/32", "192.0.2.0/25, 198.51.100.0/24", "0.0.0.0/0",
             "192.0.2.1/24", "192.0.2.0/33", "2001:db8::/64", "192.0.2.0/24,")
NETWORKS6 = ("2001:db8::/64", "2001:db8::", "2001:db8::/64, 2001:db8:1::7/128", "::/0", "2001:db8::1/64",
             "192.0.2.0/24", "2001:db8::/64,192.0.2.0/24")
MAC = ("00:16:3e:12:34:56", "00:16:3e:12:34", "00:16:3E:AB:CD:EF", "00-16-3e-12-34-56", "0016.3e12.3456",
       "01:16:3e:12:34:56")
MTU = ("1400", "large", "1280", "9000", "16384", "576", "65535", "0")
VLAN = ("10", "4095", "1", "4094", "0", "none")
INTERFACE = ("net1", "a-name-that-is-too-long", "a.b_c-d", "x", "a b", "a/b", "a:b")
ID = ("1000", "root", "0", "4294967295", "4294967296", "-1")
MODE = ("0660", "rw", "660", "0", "7777", "00660", "0888")
BIT_RATE = ("100Mbit", "fast", "64000", "64000bit", "500kbit", "1Gbit", "1Tbit", "512Kibit", "1Mibit", "1Gibit", "0",
            "10MB")
IO_RATE = ("30MB", "fast", "100iops", "1MiB", "1048576", "0", "0iops")
DEVICE_ID = ("1d6b", "12345", "0001", "1D6B", "0x1d")
PCI = ("0000:01:00.0", "01:00", "01:00.0", "0000:AF:00.1")
LISTEN = ("127.0.0.1:18443", "127.0.0.1:port", "127.0.0.1", ":18444", "0.0.0.0:18445", "[::]:18446", "[::1]:18447",
          "::1", "[::1]", "[::]", "0.0.0.0", "localhost:18448", "localhost", "127.0.0.1:65536")
URL = ("{url}", "no url")
USER_DATA = ("#cloud-config\npackages: [curl]\n", "#cloud-config\na: [\n", "#cloud-config", "#!/bin/sh\necho [\n")
SYSCALLS = ("mount", "mount please", "mount errno 1", "mount\numount2 errno 38", "[all]\nmount kill", "mount,umount2",
            "mount # why", "init_module errno 38\n", "mount notify", "mount log",
            "personality errno 1 [0,8,SCMP_CMP_EQ]", "165", "reject_force_umount")
ID_RANGES = ("1000", "a-b", "1000-1999", "1000,2000-2999", "1000, 2000", "1000-1000", "2000-1000")


def each(form, names):
    return dict.fromkeys(names.split(), form)


SERVER = {
    **each(COMPRESSION, "backups.compression_algorithm images.compression_algorithm"),
    **each(BOOL, "images.auto_update_cached core.https_allowed_credentials core.metrics_authentication "
                 "core.trust_ca_certificates"),
    **each(NUMBER, "images.remote_cache_expiry images.auto_update_interval core.shutdown_timeout core.bgp_asn "
                   "candid.expiry rbac.api.expiry rbac.expiry cluster.healing_threshold"),
    **each(("2", "-1"), "cluster.evacuation_parallelism cluster.healing_restore_delay "
                        "cluster.shutdown_evacuation_timeout"),
    **each(("2", "-1"), "cluster.rebalance.batch cluster.rebalance.interval cluster.rebalance.threshold"),
    "cluster.rebalance.cooldown": ("2H", "soon"),
    "cluster.shutdown_action": ("stop", "halt"),
    "core.shutdown_action": ("shutdown", "halt"),
    **each(EXPIRY, "cluster.join_token_expiry core.remote_token_expiry"),
    **each(TEXT, "user.note maas.machine maas.api.key candid.domains rbac.agent.username rbac.agent.private_key "
                 "rbac.agent.public_key rbac.api.key network.ovn.integration_bridge"),
    **each(URL, "core.proxy_http core.proxy_https maas.api.url candid.api.url rbac.agent.url rbac.api.url"),
    **each(LISTEN, "core.https_address"),
    **each(("127.0.0.1:19100", "127.0.0.1:port", ":19101", "[::1]:19102"), "core.metrics_address"),
    **each(("127.0.0.1:19200", "127.0.0.1:port"), "core.bgp_address core.debug_address core.dns_address"),
    **each(("default/server", "default", "default/nonesuch"), "storage.backups_volume storage.images_volume"),
    **each(("off", "a/b"), "backups.database.target backups.target.off.bucket backups.target.off.access_key "
                           "backups.target.off.region"),
    **each(("7", "seven"), "backups.concurrency backups.database.keep backups.target.off.grace_period"),
    **each(("7", "seven"), "backups.database.keep.daily backups.database.keep.weekly backups.database.keep.monthly "
                           "backups.target.off.verify_percent"),
    **each(("@weekly", "sometimes"), "backups.target.off.prune_schedule backups.target.off.verify_schedule"),
    "alerts.cluster_name": ("shop", "a\nb"),
    # Both refuse these, because a single key is no complete receiver.
    **each(("text",), " ".join(f"alerts.receiver.ops.{key}" for key in (
        "ca_cert from interval password security server severity to token type url username").split())),
    "cluster.reboot_timeout": ("2", "-1"),
    "backups.target.off.addressing": ("virtual-host", "dns"),
    "backups.target.off.bandwidth_limit": ("10MiB", "fast"),
    "backups.target.off.expire_superseded": ("true", "maybe"),
    "backups.target.off.directory": ("backups",),  # A valid one is refused without a key.
    "backups.target.off.format": ("restic", "zip"),
    "backups.database.encrypted": ("false", "maybe"),
    "backups.database.schedule": ("@weekly", "sometimes"),
    "backups.target.off.ca_cert": ("text",),  # Both refuse it.
    "backups.target.off.encryption_key": ("none", "short"),  # A key would stay as a retired one.
    "backups.retired_keys.off": ("short",),
    "backups.target.off.path": ("a/b", "a//b"),
    "backups.target.off.secret_key": ("secret",),
    "backups.target.off.session_token": ("token",),
    "backups.target.off.url": ("{url}", "ftp://s3"),
    "backups.unconfirmed_restore": ("text",),
    "candid.api.key": ("PK3EDRFwDMYHZdXvTW2Lq0sTlRAmBBOUVOaFZGzVLEc=",),
    "cluster.https_address": ("0.0.0.0:18443", "[::]:18443"),  # a concrete address could not be taken back
    "cluster.images_minimal_replica": ("2", "0", "1", "-1", "-2"),
    "cluster.max_standby": ("1", "6", "0", "5", "-1"),
    "cluster.max_voters": ("5", "4", "3", "1"),
    "cluster.offline_threshold": ("30", "9", "10", "11"),
    "core.bgp_routerid": IPV4,
    "core.https_allowed_headers": ("Content-Type", "a\nb", "Content-Type, If-Match", "*"),
    "core.https_allowed_methods": ("GET", "a\nb", "GET, POST, PUT"),
    "core.https_allowed_origin": ("https://ui.example", "a\nb", "*", "http://ui.example:8080"),
    "core.https_trusted_proxy": ("192.0.2.1", "proxy", "192.0.2.1,2001:db8::1", "192.0.2.1, 192.0.2.2"),
    "core.login_expiry": ("30d", "2y"),
    "core.proxy_ignore_hosts": ("a.example", "a b", "a.example,.b.example", "*", "192.0.2.0/24"),
    "core.timezone": ("Asia/Tokyo", "Nowhere/Land"),
    "core.trust_password": ("secret",),
    "images.default_architecture": ARCHITECTURE,
    "instances.placement.scriptlet": ("def instance_placement(request, candidate_members):\n  return\n", "def"),
    "instances.types": ("small=c1-m2", "small"),
    **each(("text",), "network.ovn.ca_cert network.ovn.client_cert network.ovn.client_key"),  # Both refuse it.
    "network.ovn.northbound_connection": ("unix:{dir}/ovn.sock",),
    **each(BOOL[:2], "acme.agree_tos acme.provider.check_propagation audit.journal vm.emulation"),
    **each(("1GiB", "big"), "audit.max_size images.max_unpacked_size"),
    **each(WORD, "acme.eab.kid acme.provider oidc.audience oidc.claim oidc.client.id oidc.client.secret "
                 "oidc.device.client.id oidc.groups.claim"),
    # Valid values would make covey contact a server, or need other keys, so both must refuse these.
    **each(("not valid!",), "acme.ca_cert acme.ca_url acme.challenge acme.domain acme.eab.hmac acme.email "
                            "acme.http.port acme.provider.environment acme.provider.resolvers oidc.ca_cert "
                            "oidc.issuer oidc.tokens"),
    "vm.cpu.hidden_flags": ("avx2", "a b"),
    "oidc.scopes": ("openid", "a\nb"),
    "nonesuch": ("1",),
}

PROFILE = {
    **each(BOOL, "boot.autostart boot.autorestart agent.nic_config limits.memory.hugepages limits.memory.swap "
                 "migration.incremental.memory migration.stateful nvidia.runtime placement.spread.strict "
                 "placement.together.strict security.agent.metrics security.devlxd security.devlxd.images "
                 "security.idmap.isolated security.nesting security.privileged security.protection.delete "
                 "security.protection.shift security.secureboot security.syscalls.blacklist_compat "
                 "security.syscalls.blacklist_default security.syscalls.deny_compat security.syscalls.deny_default "
                 "security.syscalls.intercept.bpf security.syscalls.intercept.bpf.devices "
                 "security.syscalls.intercept.mknod security.syscalls.intercept.mount "
                 "security.syscalls.intercept.mount.shift security.syscalls.intercept.sched_setscheduler "
                 "security.syscalls.intercept.setxattr security.syscalls.intercept.sysinfo snapshots.schedule.stopped "
                 "volumes.follow backups.freeze backups.snapshots security.protection.state "
                 "protection.keep_last_contents boot.without_quorum"),
    **each(NUMBER, "boot.autostart.priority boot.stop.priority backups.keep replica.members"),
    **each(("7", "seven", "0", "-1"), "boot.autostart.delay"),
    **each(("30", "seven", "0", "-1"), "boot.host_shutdown_timeout"),
    **each(ID, "security.idmap.base migration.incremental.memory.goal migration.incremental.memory.iterations"),
    **each(PRIORITY, "limits.cpu.priority limits.disk.priority limits.memory.swap.priority limits.network.priority"),
    **each(SIZE, "limits.hugepages.2MB limits.hugepages.64KB limits.hugepages.1MB limits.hugepages.1GB"),
    **each(SCHEDULE, "snapshots.schedule backups.schedule replica.schedule"),
    **each(SYSCALLS, "security.syscalls.deny security.syscalls.allow security.syscalls.blacklist "
                     "security.syscalls.whitelist"),
    **each(TEXT, "environment.NOTE user.note raw.qemu raw.qemu.conf"),
    **each(USER_DATA, "cloud-init.user-data cloud-init.vendor-data"),
    **each(("a: b\n",), "user.meta-data user.network-config user.user-data user.vendor-data"),
    **each(WORD, "placement.group placement.spread.among placement.together"),
    **each(("1",), "nonesuch user. user.a.b/c environment.a.b environment.lower linux.sysctl.net/ipv4/ip_forward "
                   "limits.kernel.nonesuch limits.hugepages.4MB image.os volatile.base_image"),
    **each(("64",), " ".join(f"limits.kernel.{name}" for name in (
        "as core cpu data fsize locks memlock msgqueue nice nproc rss rtprio rttime sigpending stack").split())),
    **each(("30", "soon"), "healthcheck.interval healthcheck.retries healthcheck.start_interval "
                           "healthcheck.start_period healthcheck.timeout oci.gid oci.uid"),
    **each(("/bin/true", "'open"), "healthcheck.command oci.cmd oci.entrypoint"),
    "boot.autorestart.condition": ("on-failure", "sometimes"),
    "oci.cwd": ("/srv", "srv"),
    "oci.dns.nameservers": IPV4[:2],
    "oci.dns.search": ("a.example", "a b"),
    "oci.environment": ("A=", "A"),
    "oci.init": BOOL[:2],
    "oci.streams": ("pipes", "some"),
    "security.csm": BOOL[:2],
    "security.protection.start": BOOL[:2],
    "hardware.cd_bus": ("usb", "ide"),
    "hardware.clock": ("localtime", "some"),
    "hardware.hyperv": BOOL[:2],
    "hardware.platform": ("generic", "some"),
    **each(("a, b", "a\nb"), "hardware.smbios.family hardware.smbios.manufacturer hardware.smbios.product "
                             "hardware.smbios.serial hardware.smbios.sku hardware.smbios.version"),
    "agent.freeze": BOOL[:2],
    "snapshots.schedule.disk_volumes": ("all-exclusive", "some"),
    "volatile.drive_ids": ("some",),  # Both refuse it.
    "volatile.smbios_uuid": ("some",),  # Both refuse it.
    **each(("7", "-1"), "backups.keep.daily backups.keep.weekly backups.keep.monthly"),
    "backups.target": ("off", "a/b"),
    "backups.rehearsal.command": ("pg_isready -q", "'open"),
    "backups.rehearsal.schedule": ("@weekly", "@startup"),
    "backups.rehearsal.timeout": ("60", "0"),
    "boot.host_shutdown_action": ("force-stop", "halt"),
    "cloud-init.network-config": ("version: 2\nethernets: {eth0: {dhcp4: true}}\n", "a: [\n"),
    "cluster.evacuate": ("auto", "flee", "migrate", "live-migrate", "stop", "force-stop"),
    "limits.cpu": ("2", "two", "0", "0-0", "0-1", "0,1", "1,0", "0-1,3", "0,2-3", "0,1,2,3,4", "0-1,4-5,8-9", "0,0",
                   "1-0", "0-", "0, 1", "1.5", "1000"),
    "limits.cpu.allowance": ("50%", "half", "100%", "200%", "0%", "25ms/100ms", "200ms/100ms", "25/100", "25ms/100",
                             "1000ms/2000ms", "25ms", "12.5%", "1s/2s"),
    "limits.kernel.nofile": ("4096", "many", "1024:4096", "unlimited", "1024:unlimited", "4096:1024"),
    "limits.memory": (*SIZE, "50%", "100%", "150%", "0%", "12.5%"),
    "limits.memory.enforce": ("soft", "firm", "hard"),
    "limits.processes": ("500", "many", "0", "-1", "4194304"),
    "linux.kernel_modules": ("overlay", "-r", "overlay,ip_tables", "overlay, br-netfilter", "overlay,", ",overlay"),
    "linux.sysctl.net.ipv4.ip_local_port_range": ("1024 65000", "1\n2"),
    "nvidia.driver.capabilities": ("compute,utility", "a\nb", "all"),
    "nvidia.require.cuda": (">=11.0", "a\nb"),
    "nvidia.require.driver": (">=450", "a\nb"),
    "placement.spread": ("member", "far"),
    "raw.apparmor": ("mount fstype=nfs,",),
    "raw.idmap": ("both 1000 1000", "both 1000", "uid 1000 1000\ngid 1000 1000", "both 1000-1009 2000-2009",
                  "uid 50-60 500-510\n\ngid 100000-110000 10000-20000\n", "both 1000-1009 2000-2001", "all 1 1",
                  "both  1000  1000", "# note\nboth 1000 1000"),
    "raw.lxc": ("lxc.cap.drop=", "words", "lxc.apparmor.profile = unconfined", "# note\n\nlxc.mount.auto=proc:rw",
                "LXC.CAP.DROP=sys_time", "lxc.log.file=/tmp/log", "lxc.log.level=1", "lxc.log.syslog=daemon",
                "lxc.ephemeral=1", "lxc.prlimit.nofile=100", "lxc.net.0.type=veth", "lxc.net.0.ipv4.gateway=192.0.2.1",
                "lxc.net.0.ipv4.address=192.0.2.2/24", "lxc.net.0.ipv6.address=2001:db8::2/64",
                "lxc.net.0.ipv6.gateway=2001:db8::1", "lxc.uts.name=other", "lxc.console.path=none",
                "lxc.idmap=u 0 100000 1", "lxc.rootfs.path=/tmp", "lxc.cgroup2.devices.allow = c 10:200 rwm"),
    "raw.seccomp": ("2\ndenylist\nmount errno 1\n",),
    "security.idmap.size": ("65536", "many", "auto", "0"),
    "security.syscalls.intercept.mount.allowed": ("ext4", "a\nb", "ext4,btrfs"),
    "security.syscalls.intercept.mount.fuse": ("ext4=fuse2fs", "ext4", "ext4=fuse2fs,ntfs=ntfs-3g",
                                               "ext4=/usr/bin/fuse2fs"),
    "snapshots.expiry": EXPIRY,
    "snapshots.expiry.manual": EXPIRY[:2],
    "snapshots.pattern": PATTERN,
}

# What only an instance can have, or what LXD checks only when it knows the instance's type.
INSTANCE = {
    "image.os": ("Debian",),
    "volatile.base_image": ("abc",),
    "volatile.eth0.hwaddr": ("00:16:3e:12:34:56",),
    "volatile.nonesuch": ("1",),
    "security.secureboot": ("false",),
    "raw.lxc": ("lxc.cap.drop=sys_time", "lxc.nonesuch=1"),
    "limits.cpu": ("1", "900-901", "900"),
    "linux.kernel_modules": ("overlay", "nonesuch"),
}

PROJECT = {
    **each(BOOL, "restricted features.images features.profiles features.storage.volumes features.storage.buckets "
                 "features.networks features.networks.zones images.auto_update_cached"),
    **each(COMPRESSION, "backups.compression_algorithm images.compression_algorithm"),
    **each(NUMBER, "limits.instances limits.containers limits.cpu limits.networks limits.processes "
                   "limits.virtual-machines images.auto_update_interval images.remote_cache_expiry"),
    **each(SIZE, "limits.memory limits.disk"),
    **each(ALLOW, "restricted.backups restricted.cluster.target restricted.containers.lowlevel "
                  "restricted.containers.nesting restricted.devices.gpu restricted.devices.infiniband "
                  "restricted.devices.pci restricted.devices.proxy restricted.devices.unix-block "
                  "restricted.devices.unix-char restricted.devices.unix-hotplug restricted.devices.usb "
                  "restricted.snapshots restricted.virtual-machines.lowlevel restricted.devices.nic.routes "
                  "restricted.virtual-machines.nesting"),
    **each(MANAGED, "restricted.devices.disk restricted.devices.nic"),
    **each(ID_RANGES, "restricted.idmap.uid restricted.idmap.gid"),
    **each(LIST, "restricted.cluster.groups restricted.networks.access restricted.networks.uplinks "
                 "restricted.networks.zones"),
    "images.default_architecture": ARCHITECTURE,
    "limits.disk.pool.default": SIZE[:2],
    "restricted.containers.interception": ("full", "some", "allow", "block"),
    "restricted.containers.privilege": ("isolated", "block", "allow", "unprivileged"),
    "restricted.devices.disk.paths": ("/srv", "srv", "/srv,/home/a b", "/srv/, /", "/srv/..data", "/srv/../etc"),
    "restricted.images.servers": ("images.example", "a b"),
    "restricted.networks.addresses": ("192.0.2.0/24", "nowhere"),
    "restricted.networks.destinations": ("192.0.2.1, 2001:db8::/64", "192.0.2.1/24"),
    "restricted.networks.isolation": ("false", "some"),
    "restricted.networks.subnets": ("br0:192.0.2.0/24", "192.0.2.0/24", "br0:2001:db8::/64, br0:192.0.2.0/24",
                                    "br0:192.0.2.1/24", "br0:0.0.0.0/0"),
    "user.note": TEXT,
    "nonesuch": ("1",),
}

VOLUME = {
    **each(BOOL, "security.shifted security.unmapped backups.snapshots protection.keep_last_contents"),
    "backups.keep": ("7", "0"),
    "dependent": BOOL[:2],
    "backups.schedule": ("@daily", "@startup"),
    **each(("700", "some"), "initial.gid initial.mode initial.uid"),
    **each(("7", "-1"), "backups.keep.daily backups.keep.weekly backups.keep.monthly"),
    "backups.target": ("off", "a/b"),
    "size": SIZE,
    "snapshots.expiry": EXPIRY,
    "snapshots.expiry.manual": EXPIRY[:2],
    "snapshots.pattern": PATTERN,
    "snapshots.schedule": SCHEDULE,
    "user.note": TEXT,
    "nonesuch": ("1",),
    # Keys of other drivers. The pools of this test have the driver dir, the only one that every host has.
    **each(("true",), "zfs.remove_snapshots zfs.reserve_space zfs.use_refquota"),
    "block.filesystem": ("ext4",),
    "block.mount_options": ("discard",),
    "nfs.directory": ("media",),
    "zfs.blocksize": ("16KiB",),
}

POOL = {
    **{f"volume.{key}": form for key, form in VOLUME.items()},
    "rsync.bwlimit": ("10MB", "fast", "1000", "0"),
    "rsync.compression": BOOL,
    "source": ("{dir}",),
    "user.note": TEXT,
    "volatile.initial_source": ("{dir}",),
    **each(("1",), "size btrfs.mount_options lvm.vg_name lvm.thinpool_name lvm.thinpool_metadata_size lvm.use_thinpool "
                   "lvm.vg.force_reuse volume.lvm.stripes volume.lvm.stripes.size zfs.pool_name zfs.clone_copy "
                   "zfs.export ceph.cluster_name ceph.osd.pool_name ceph.osd.data_pool_name ceph.osd.pg_num "
                   "ceph.user.name ceph.rbd.clone_copy ceph.rbd.du ceph.rbd.features volatile.ceph.id cephfs.path "
                   "cephfs.cluster_name cephfs.user.name cephfs.fscache cephfs.create_missing cephfs.data_pool "
                   "cephfs.meta_pool cephfs.osd_pg_num volatile.pool.pristine nfs.host nfs.path nfs.mount_options "
                   "btrfs.scrub.schedule dir.filesystem volatile.nfs.id"),
}

MEMBER = {"scheduler.instance": ("manual", "never", "all", "group"), "user.note": TEXT, "nonesuch": ("1",),
          "volatile.evacuate.shutdown": ("maybe",)}

# On a bridge without addresses, which is quick to change.
BRIDGE = {
    **each(BOOL, "ipv4.nat ipv4.dhcp ipv4.firewall ipv4.routing ipv6.nat ipv6.dhcp ipv6.dhcp.stateful ipv6.firewall "
                 "ipv6.routing security.acls.default.ingress.logged security.acls.default.egress.logged"),
    **each(ACTION, "security.acls.default.ingress.action security.acls.default.egress.action"),
    **each(("before", "first", "after"), "ipv4.nat.order ipv6.nat.order"),
    **each(IPV4, "ipv4.nat.address ipv4.dhcp.gateway bgp.ipv4.nexthop"),
    **each(IPV6, "ipv6.nat.address bgp.ipv6.nexthop"),
    **each(WORD, "user.note maas.subnet.ipv4 maas.subnet.ipv6"),
    **each(("zone.example",), "dns.zone.forward dns.zone.reverse.ipv4 dns.zone.reverse.ipv6"),
    "bgp.peers.one.address": ("192.0.2.9", "router"),
    "bgp.peers.one.asn": ("65000", "many"),
    "bgp.peers.one.holdtime": ("1",),  # LXD 5.0 lacks the key, so only a value that both refuse can be compared.
    "bgp.peers.one.password": ("secret",),
    "bridge.driver": ("native", "other"),
    "bridge.external_interfaces": ("port0", "a b", "port0,port1", "port0, port1", "nonesuch0"),
    "bridge.hwaddr": MAC,
    "bridge.mode": ("standard", "other"),
    "bridge.mtu": MTU,
    "dns.mode": ("dynamic", "static", "managed", "none"),
    "fan.type": ("vxlan",),
    # LXD has no overlays, so only values that both refuse can be compared.
    **each(("-1", "16777216"), "overlay.id overlay.port overlay.encryption overlay.address"),
    "overlay.interfaces": ("a/b",),
    # These subnets differ from those of the served bridge, because covey refuses an overlap.
    "ipv4.address": ("10.68.0.1/24", "10.68.0.1", "10.68.0.0/24", "10.68.0.255/24", "10.68.0.254/16", "10.68.0.1/30",
                     "10.68.0.1/32", "fd68::1/64"),
    "ipv6.address": ("fd68::1/64", "fd68::1", "fd68::/64", "FD68:0::1/80", "fd68::1/48", "10.68.0.1/24"),
    "ipv4.dhcp.ranges": ("10.68.0.10-10.68.0.20",),
    "ipv4.dhcp.routes": ("192.0.2.0/24",),  # LXD 5.0 lacks the key, so only a value that both refuse can be compared.
    "ipv6.dhcp.ranges": ("fd68::10-fd68::20",),
    "security.acls": ("rules", "nonesuch", "rules, rules"),
    "nonesuch": ("1",),
}

# On a bridge with 10.66.0.1/24 and fd66::1/64, whose dnsmasq gets the values.
SERVED_BRIDGE = {
    "dns.domain": ("example", "a b", "lab.example.org", "example.", "my_lab"),
    "dns.search": ("a.example", "a b", "a.example,b.example", "a.example, b.example"),
    "ipv4.dhcp.expiry": ("12h", "long", "3600", "30m", "1w", "infinite", "2D"),
    "ipv6.dhcp.expiry": ("12h", "long"),
    "ipv4.dhcp.ranges": ("10.66.0.10-10.66.0.20", "10.66.0.10", "10.66.0.10-10.66.0.20, 10.66.0.30-10.66.0.30",
                         "10.66.0.20-10.66.0.10", "10.67.0.10-10.67.0.20", "0.0.0.10-0.0.0.20"),
    "ipv6.dhcp.ranges": ("fd66::10-fd66::20", "fd66::10", "fd66::10-fd66::20,fd66::30-fd66::40", "::10-::20"),
    "ipv4.ovn.ranges": ("10.66.0.100-10.66.0.120",),
    "ipv6.ovn.ranges": ("fd66::100-fd66::120",),
    "ipv4.routes": tuple(value for value in NETWORKS4 if value != "0.0.0.0/0"),  # LXD's namespace has that route
    "ipv6.routes": NETWORKS6,
    "raw.dnsmasq": ("cache-size=0", "nonesuch", "# note\nhost-record=a.example,192.0.2.1\n"),
}

# On a bridge with a VXLAN tunnel t between two addresses of the test's namespace.
TUNNEL = {
    "tunnel.t.protocol": ("vxlan", "ipip"),
    "tunnel.t.id": ("10", "ten", "0", "16777215"),
    "tunnel.t.port": ("4789", "65536", "0"),
    "tunnel.t.ttl": ("64", "256", "0"),
    "tunnel.t.local": ("127.0.0.3", "here"),
    "tunnel.t.remote": ("127.0.0.4", "there"),
    "tunnel.t.group": ("239.0.0.2", "all"),
    "tunnel.t.interface": ("port0", "a b"),
    "tunnel.t.nonesuch": ("1",),
}

MACVLAN = {"parent": ("port1", "a b"), "mtu": MTU, "vlan": VLAN, "gvrp": BOOL, "maas.subnet.ipv4": WORD,
           "user.note": WORD, "ipv4.address": ("auto",)}
PHYSICAL = {
    "parent": ("port1", "a b"), "mtu": MTU[:2], "vlan": VLAN[1:2], "gvrp": BOOL[:2],
    # LXD 5.0 lacks these keys, so only a value that both refuse can be compared.
    "vlan.tagged": ("ten",), "probes": ("maybe",),
    "ipv4.gateway": ("192.0.2.1/24", "192.0.2.1"), "ipv6.gateway": ("2001:db8::1/64", "2001:db8::1"),
    "ipv4.ovn.ranges": ("192.0.2.10-192.0.2.20",), "ipv6.ovn.ranges": ("2001:db8::10-2001:db8::20",),
    "ipv4.routes": NETWORKS4[:2], "ipv6.routes": NETWORKS6[:2], "dns.nameservers": IPV4[:2],
    "ovn.ingress_mode": ("routed", "other"), **each(BOOL[:2], "ipv4.routes.anycast ipv6.routes.anycast"),
}

SUBJECTS = ("192.0.2.1", "host", "192.0.2.0/24", "192.0.2.1/24", "192.0.2.1-192.0.2.9", "192.0.2.9-192.0.2.1",
            "0.0.0.0/0", "::/0", "0.0.0.0", "2001:db8::1", "2001:db8::/32", "2001:db8::1-2001:db8::9",
            "192.0.2.1,198.51.100.0/24", "192.0.2.1, 2001:db8::1", "192.0.2.1/32", "192.0.2.1-2001:db8::1", "@internal",
            "@external", "rules", " 192.0.2.1 ")
PORTS = ("80", "http", "0", "65535", "65536", "0-65535", "80-90", "90-80", "80-80", "80,443", "80, 8000-8080", "080",
         "80,80", "80,")
ACL_RULE = {
    "action": ACTION,
    "state": ("disabled", "on", "enabled", "logged", ""),
    "description": TEXT,
    "source": SUBJECTS,
    "destination": (*SUBJECTS,),
    "protocol": ("udp", "sctp", "tcp", "icmp4", "icmp6", "", "TCP"),
    "destination_port": PORTS,
    "source_port": PORTS,
    "icmp_type": ("8",),
}
ICMP_RULE = {"icmp_type": ("8", "echo", "0", "255", "256"), "icmp_code": ("0", "256", "255"),
             "source": ("192.0.2.1", "2001:db8::1", "192.0.2.1,2001:db8::1"), "destination_port": ("80",)}
FORWARD = {"target_address": ("10.66.0.5", "host", "192.0.2.5", "fd66::5", "10.66.0.1"), "user.note": WORD,
           "failover": ("true", "maybe"), "nonesuch": ("1",)}
FORWARD_PORT = {
    "protocol": ("udp", "icmp4", "", "TCP"),
    "listen_port": PORTS[:5] + ("1-1024", "10000-12000") + PORTS[6:],
    "target_port": ("8080", "http", "8080,8081", "8080-8081", "0"),
    "target_address": ("10.66.0.6", "", "192.0.2.5"),
    "description": WORD,
}

NIC_LINK = {"name": INTERFACE, "mtu": MTU, "hwaddr": MAC, "boot.priority": ID}
NIC_VETH = {"host_name": INTERFACE, **each(BIT_RATE, "limits.ingress limits.egress limits.max"),
            "ipv4.routes": NETWORKS4, "ipv6.routes": NETWORKS6, "queue.tx.length": ID}
NIC_MAAS = each(("subnet",), "maas.subnet.ipv4 maas.subnet.ipv6")
OWNER = {"uid": ID, "gid": ID, "mode": MODE}
HOTPLUG = {"vendorid": DEVICE_ID, "productid": DEVICE_ID, **OWNER, "required": BOOL,
           **each(("x",), "attached take_from_host")}
ENDPOINTS = ("tcp:127.0.0.1:80", "tcp:127.0.0.1", "tcp:0.0.0.0:80", "tcp:[::]:80", "tcp:[::1]:80", "tcp::80",
             "tcp:localhost:80", "udp:127.0.0.1:53", "tcp:127.0.0.1:80,443", "tcp:127.0.0.1:80-90,100",
             "tcp:127.0.0.1:10000-20000", "tcp:127.0.0.1:90-80", "tcp:127.0.0.1:80-80", "tcp:127.0.0.1:0",
             "tcp:127.0.0.1:65536", "unix:/run/a.sock", "unix:@abstract", "unix:a.sock", "sctp:127.0.0.1:80")

# Scope name: the options that each device of the scope has, and the options that are varied.
DEVICES = {
    "none": ({"type": "none"}, {"user.note": WORD, "nonesuch": ("1",), "type": ("none", "nonesuch", "")}),
    "root-disk": ({"type": "disk", "path": "/", "pool": "default"}, {
        "size": SIZE, "size.state": SIZE, **each(IO_RATE, "limits.read limits.write limits.max"), "boot.priority": ID,
        "pool": ("default", "nonesuch", ""), "source": ("{dir}",), "readonly": BOOL, "recursive": ("true",)}),
    "disk": ({"type": "disk", "path": "/mnt", "source": "{dir}"}, {
        **each(BOOL, "readonly required optional recursive shift"),
        **each(("x",), "initial.copy initial.uid initial.gid initial.mode attached dependent"),  # Both refuse them.
        "io.bus": ("nvme", "ide"), "io.cache": ("unsafe", "some"), "io.sector_size": ("some",),
        **each(("\t",), "io.device_id io.product io.serial io.vendor wwn"),
        "path": ("/srv/a", "", "srv", "/srv/a/", "/srv//a", "/srv/./a", "/srv/../a", "/srv/a b", "/srv/..a"),
        "source": ("{dir}/", "relative", "{dir}/../shared", "{dir}/nonesuch", "/dev/null", "tmpfs:", "ceph:pool/image",
                   "cephfs:fs/path", "cloud-init:config"),
        "propagation": ("rshared", "public", "private", "shared", "slave", "unbindable", "rprivate", "rslave",
                        "runbindable"),
        "raw.mount.options": ("noatime", "no atime", "ro,uid=1000"), "size": ("1GiB",), "limits.max": IO_RATE[:2],
        **each(("name",), "ceph.user_name ceph.cluster_name"), "user.note": WORD, "nonesuch": ("1", "")}),
    "volume-disk": ({"type": "disk", "path": "/mnt", "pool": "default", "source": "data"}, {
        "source": ("custom/data", "/data", "nonesuch"), "shift": ("false", "true"), "readonly": BOOL}),
    "network-nic": ({"type": "nic", "network": "br0"}, {
        **NIC_LINK, **NIC_VETH, **NIC_MAAS, "network": ("br0", "nonesuch"), "nictype": ("bridged",),
        "parent": ("br0",), "vlan": VLAN, "vlan.tagged": ("10", "ten", "10,20", "10, 20-29", "20-10", "0"),
        "ipv4.address": ("10.66.0.9", "10.66.0", "10.67.0.9", "10.66.0.1", "none", "10.66.0.9,10.66.0.10"),
        "ipv6.address": ("fd66::9", "fd66", "FD66:0::9", "fd67::9", "none"),
        "ipv4.routes.external": NETWORKS4, "ipv6.routes.external": NETWORKS6,
        **each(BOOL, "security.port_isolation security.mac_filtering security.ipv4_filtering security.ipv6_filtering "
                     "security.acls.default.ingress.logged security.acls.default.egress.logged security.trusted"),
        **each(ACTION[:1], "security.acls.default.ingress.action security.acls.default.egress.action"),
        "security.acls": ("rules",), "acceleration": ("sriov",), "ipv4.gateway": ("auto",), "gvrp": ("true",)}),
    "bridged-nic": ({"type": "nic", "nictype": "bridged", "parent": "port0"}, {
        "mtu": MTU, "parent": ("br0", "", "nonesuch0"), "ipv4.address": IPV4[:1], "security.ipv4_filtering": ("true",),
        "nictype": ("bridged", "nonesuch", "", "ovn"), **NIC_MAAS}),
    "macvlan-nic": ({"type": "nic", "nictype": "macvlan", "parent": "port0"}, {
        **NIC_LINK, "vlan": VLAN, "gvrp": BOOL, "ipv4.address": IPV4[:1], "limits.max": BIT_RATE[:1]}),
    "physical-nic": ({"type": "nic", "nictype": "physical", "parent": "port0"}, {
        "name": INTERFACE[:2], "mtu": MTU[:2], "hwaddr": MAC[:2], "vlan": VLAN[:2], "gvrp": BOOL[:2]}),
    "sriov-nic": ({"type": "nic", "nictype": "sriov", "parent": "port0"}, {
        "mtu": MTU[:2], "hwaddr": MAC[:2], "vlan": VLAN[:2], "security.mac_filtering": BOOL[:1]}),
    "p2p-nic": ({"type": "nic", "nictype": "p2p"}, {
        **{key: form[:2] for key, form in (NIC_LINK | NIC_VETH).items()}, "model": ("e1000e", "some"),
        **each(("x",), "attached connected take_from_host")}),
    "routed-nic": ({"type": "nic", "nictype": "routed", "ipv4.address": "192.0.2.9", "ipv6.address": "2001:db8::9"}, {
        "ipv4.address": ("192.0.2.8, 192.0.2.9", "192.0.2.9/24", "192.0.2.9,192.0.2.9", ""),
        "ipv6.address": ("2001:db8::8,2001:db8::9", "2001:db8::9/64"), "parent": ("port0",), "vlan": VLAN[:1],
        **each(("none", "192.0.2.1", "auto"), "ipv4.gateway ipv6.gateway"), "ipv4.host_address": IPV4,
        "ipv6.host_address": IPV6, **each(ID, "ipv4.host_table ipv6.host_table"), "ipv4.routes": NETWORKS4[:2],
        **each(BOOL, "ipv4.neighbor_probe ipv6.neighbor_probe gvrp"), "limits.max": BIT_RATE[:1]}),
    "ipvlan-nic": ({"type": "nic", "nictype": "ipvlan", "parent": "port0"}, {
        "mode": ("l2", "l3", "l3s"), "ipv4.address": ("192.0.2.8,192.0.2.9", "192.0.2.9/24"), "ipv6.address": IPV6,
        "ipv4.gateway": ("none", "192.0.2.1"), "ipv4.host_table": ID[:2], "vlan": VLAN[:2], "hwaddr": MAC[:2]}),
    "ipvlan-l2-nic": ({"type": "nic", "nictype": "ipvlan", "parent": "port0", "mode": "l2"}, {
        "ipv4.address": ("192.0.2.9/24", "192.0.2", "192.0.2.9", "192.0.2.8/25, 192.0.2.9"),
        "ipv6.address": ("2001:db8::9/64", "192.0.2.9/24", "2001:db8::9"),
        "ipv4.gateway": ("192.0.2.1", "2001:db8::1", "auto"), "ipv6.gateway": ("2001:db8::1", "192.0.2.1")}),
    "proxy": ({"type": "proxy", "listen": "tcp:127.0.0.1:8080", "connect": "tcp:127.0.0.1:80"}, {
        "listen": ENDPOINTS, "connect": (*ENDPOINTS, ""), "bind": ("instance", "both", "host", "container", "guest"),
        **OWNER, **each(ID, "security.uid security.gid"), **each(BOOL, "proxy_protocol nat")}),
    "nat-proxy": ({"type": "proxy", "nat": "true", "listen": "tcp:192.0.2.1:80", "connect": "tcp:0.0.0.0:80"}, {
        "listen": ("tcp:192.0.2.1:10000-12000", "tcp:0.0.0.0:80", "udp:192.0.2.1:80", "tcp:[2001:db8::1]:80"),
        "connect": ("tcp:10.66.0.9:80", "unix:/run/a.sock"), "bind": ("host", "instance"),
        "proxy_protocol": ("true",)}),
    "unix-socket-proxy": ({"type": "proxy", "listen": "unix:{dir}/a.sock", "connect": "unix:/run/a.sock"}, OWNER),
    "unix-char": ({"type": "unix-char", "path": "/dev/null"}, {
        **OWNER, "required": BOOL, "source": ("/dev/zero", "dev/zero", "/dev/../dev/zero", "/dev/nonesuch"),
        "path": ("/dev/zero", "", "dev/null"), "major": ("1", "one"), "minor": ("3", "three")}),
    "unix-block": ({"type": "unix-block", "path": "/dev/disk", "major": "7", "minor": "0"}, {
        "major": ID, "minor": ID, "required": BOOL[:2], "source": ("/dev/loop0",), "path": ("/dev/other",),
        **{key: form[:2] for key, form in OWNER.items()}}),
    "unix-hotplug": ({"type": "unix-hotplug", "vendorid": "1d6b"}, {**HOTPLUG, "vendorid": (*DEVICE_ID, "")}),
    "usb": ({"type": "usb"}, {key: form[:2] for key, form in HOTPLUG.items()}),
    "gpu": ({"type": "gpu"}, {
        "gputype": ("physical", "other", "mdev", "mig", "sriov"), "vendorid": DEVICE_ID, "productid": DEVICE_ID,
        "id": ("0", "first"), "pci": PCI, **OWNER, **each(("1",), "mdev mig.gi mig.ci mig.uuid")}),
    "infiniband": ({"type": "infiniband", "nictype": "physical", "parent": "ib0"}, {
        "nictype": ("sriov", "bridged"), "parent": ("ib1", ""), "name": INTERFACE[:2], "mtu": MTU[:2],
        "hwaddr": ("00:11:22:33:44:55:66:77", "00:11"), "take_from_host": ("x",)}),
    "tpm": ({"type": "tpm", "path": "/dev/tpm0", "pathrm": "/dev/tpmrm0"}, {
        "path": ("/dev/tpm1", ""), "pathrm": ("/dev/tpmrm1", "")}),
    "pci": ({"type": "pci"}, {"address": PCI[:2], "take_from_host": ("x",)}),
}

DEVICE_NAMES = ("eth0", "a b", "a.b-c_d:e/f", ".hidden", "x" * 63, "x" * 64, "ü")
