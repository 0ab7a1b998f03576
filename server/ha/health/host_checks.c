/* The checks of a member's host: programs, kernel features, ID ranges and disk space. */
#include "health.h"

#include "lxcfs_check.h"
#include "server/agent/system/group_limits.h"
#include "server/agent/system/id_reservation.h"
#include "server/agent/system/kernel.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include "server/core/base/advice.h"

#include <errno.h>
#include <inttypes.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { SETTING_BYTES_MAX = 4096, PROBE_WORDS_MAX = 12 };

/* Returns the content of a small file in /proc or /sys, or "" if it cannot be read. */
static const char *read_setting(const char *path, struct arena *arena)
{
    struct buf text = {0};
    const bool found = file_read(path, SETTING_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.len > 0;
    const char *content = found ? arena_strdup(arena, text.data) : "";
    buf_free(&text);
    return content;
}

/* One kind has several causes at once, so each cause is its own part. */
static void add(struct findings *findings, enum warning_kind kind, const char *cause, Advice *advice)
{
    findings_add(findings, (struct condition){.kind = kind, .part = cause, .cause = cause, .advice = advice});
}

static void check_programs(struct findings *findings)
{
    static const struct {
        const char *name, *package;
    } programs[] = {
        {"ip", "iproute2"},      {"nft", "nftables"},      {"dnsmasq", "dnsmasq-base"},      {"rsync", "rsync"},
        {"newuidmap", "uidmap"}, {"btrfs", "btrfs-progs"}, {"sqfs2tar", "squashfs-tools-ng"}};
    for (size_t i = 0; i < countof(programs); i++) {
        if (!host__has_tool(programs[i].name)) {
            add(findings, WARNING_PROGRAM,
                arena_printf(findings->arena, "The program %s is not installed.", programs[i].name),
                advise(findings->arena, "Run \"apt install %s\".", programs[i].package));
        }
    }
}

static void check_namespaces(struct findings *findings)
{
    static const char *const kinds[] = {"user", "mnt", "pid", "net", "ipc", "uts", "cgroup"};
    struct arena *arena = findings->arena;
    for (size_t i = 0; i < countof(kinds); i++) {
        const char *path = arena_printf(arena, "/proc/sys/user/max_%s_namespaces", kinds[i]);
        if (strtol(read_setting(path, arena), NULL, 10) == 0) {
            add(findings, WARNING_KERNEL,
                arena_printf(arena, "The kernel allows no %s namespaces, which containers need.", kinds[i]),
                advise(arena, "Run \"sysctl user.max_%s_namespaces=65536\", and keep the setting in /etc/sysctl.d.",
                       kinds[i]));
        }
    }
}

static void check_confinement(struct findings *findings, const struct host_kernel *kernel)
{
    if (*read_setting("/proc/sys/kernel/seccomp/actions_avail", findings->arena) == '\0') {
        add(findings, WARNING_KERNEL, "The kernel has no seccomp filters, which containers need.",
            PLAIN_ADVICE("Boot a kernel with CONFIG_SECCOMP_FILTER, such as Debian's."));
    }
    if (kernel->apparmor == APPARMOR_UNUSABLE && !kernel->user_namespace) {
        add(findings, WARNING_PROGRAM,
            "The program apparmor_parser is not installed, so containers run without an AppArmor profile.",
            PLAIN_ADVICE("Run \"apt install apparmor\", and restart the daemon and then the containers."));
    }
}

static bool has_controller(const struct host_kernel *kernel, const char *name, struct arena *arena)
{
    if (!kernel->cgroup2) {
        return access(arena_printf(arena, "/sys/fs/cgroup/%s/cgroup.procs", name), F_OK) == 0;
    }
    return group_has_controller(GROUPS_ROOT, name);
}

static void check_controllers(struct findings *findings, const struct host_kernel *kernel)
{
    static const struct {
        const char *name, *key;
    } controllers[] = {{"cpu", "limits.cpu.allowance"},
                       {"cpuset", "limits.cpu"},
                       {"memory", "limits.memory"},
                       {"pids", "limits.processes"}};
    struct arena *arena = findings->arena;
    for (size_t i = 0; i < countof(controllers); i++) {
        const char *name = controllers[i].name;
        if (!has_controller(kernel, name, arena)) {
            add(findings, WARNING_KERNEL,
                arena_printf(arena, "The cgroup controller %s, which %s needs, is unavailable.", name,
                             controllers[i].key),
                advise(arena, "Boot without cgroup_disable=%s. In a container, delegate the controller.", name));
        }
    }
}

/* Whether the command succeeds in a new network namespace, which disappears with everything that it created. */
static bool succeeds(const char *const words[PROBE_WORDS_MAX])
{
    const char *argv[2 + PROBE_WORDS_MAX + 1] = {"unshare", "--net"};
    memcpy(argv + 2, words, PROBE_WORDS_MAX * sizeof *words);
    return tool__run(argv, NULL, NULL, ERROR_IGNORED) == STATUS_OK;
}

/* Tries each feature, because neither /sys/module nor modprobe knows all built-in drivers. */
static void check_networking(struct findings *findings, bool probe)
{
    static const struct {
        const char *module, *users, *words[PROBE_WORDS_MAX];
    } features[] = {
        {"veth", "NICs", {"ip", "link", "add", "probe0", "type", "veth", "peer", "name", "probe1"}},
        {"bridge", "networks", {"ip", "link", "add", "probe0", "type", "bridge"}},
        {"vxlan", "overlays", {"ip", "link", "add", "probe0", "type", "vxlan", "id", "1", "dstport", "4789"}},
        {"nf_tables", "NAT and firewall rules", {"nft", "add", "table", "inet", "probe"}},
    };
    struct arena *arena = findings->arena;
    static bool lacking[countof(features)];
    /* Without namespaces nothing can be tried, and check_namespaces() reports the cause. */
    const bool can_probe = probe && succeeds((const char *const[PROBE_WORDS_MAX]){"true"});
    for (size_t i = 0; i < countof(features); i++) {
        const char *module = features[i].module;
        if (probe || lacking[i]) {
            lacking[i] = (can_probe || !probe) && host__has_tool(features[i].words[0]) && !succeeds(features[i].words);
        }
        if (lacking[i]) {
            add(findings, WARNING_KERNEL,
                arena_printf(arena, "The kernel lacks %s, which %s need.", module, features[i].users),
                advise(arena, "Run \"modprobe %s\". If that fails after a kernel upgrade, %p.", module,
                       advice_for_reboot(arena)));
        }
    }
}

static void check_id_range(struct findings *findings)
{
    struct id_reservation missing;
    struct error err = ERROR_INIT;
    const char *cause = "/etc/subuid and /etc/subgid give root no range of at least 65536 IDs, so the default range is "
                        "used without being reserved.";
    if (id_reservation_plan("/etc", findings->arena, &missing, &err) != STATUS_OK) {
        add(findings, WARNING_ID_RANGE, cause, advise(findings->arena, "%s.", err.text));
    } else if (missing.line != NULL) {
        add(findings, WARNING_ID_RANGE, cause,
            advise(findings->arena, "Run \"coveyd reserve-ids\" on that host. It adds the line %s to both files.",
                   missing.line));
    }
}

static void check_disk(struct findings *findings)
{
    struct statvfs disk;
    const char *state = NULL;
    if (statvfs(the_daemon->dir, &disk) != 0) {
        state = arena_printf(findings->arena, "cannot be examined (%s)", strerrordesc_np(errno));
    } else if ((disk.f_flag & ST_RDONLY) != 0) {
        state = "is read-only";
    } else if (disk.f_bavail == 0) {
        state = "has no space available";
    } else if (disk.f_files > 0 && disk.f_favail == 0) {
        state = "has no inodes left";
    } else if ((uint64_t)disk.f_bavail * disk.f_frsize < IMAGE_FREE_BYTES_MIN) {
        state = arena_printf(findings->arena, "has less than %d MiB available", IMAGE_FREE_BYTES_MIN >> 20);
    }
    if (state != NULL) {
        findings_add(findings, (struct condition){
                                   .kind = WARNING_DISK_FULL,
                                   .cause = arena_printf(
                                       findings->arena,
                                       "The file system of %s %s, so this member may fail to store and apply changes.",
                                       the_daemon->dir, state),
                                   .advice = advise(findings->arena,
                                                    "Repair or enlarge the file system, or free some space; \"du "
                                                    "-xh --max-depth=2 %s\" shows what covey uses.",
                                                    the_daemon->dir)});
    }
}

void check_host(struct findings *findings, bool probe)
{
    struct host_kernel kernel;
    kernel__look("", HOST_TOOLS_PATH, &kernel);
    check_programs(findings);
    check_lxcfs(findings);
    check_namespaces(findings);
    check_confinement(findings, &kernel);
    check_controllers(findings, &kernel);
    check_networking(findings, probe);
    check_disk(findings);
    check_id_range(findings);
}
