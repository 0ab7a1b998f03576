/* The doctor's checks of a member's host: programs, kernel features and ID ranges. */
#include "health.h"

#include "server/agent/system/group_limits.h"
#include "server/agent/system/kernel.h"
#include "server/agent/system/subids.h"
#include "server/agent/system/tools.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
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

static void check_programs(struct problems *problems, const char *member)
{
    static const struct {
        const char *name, *package;
    } programs[] = {
        {"ip", "iproute2"},      {"nft", "nftables"},      {"dnsmasq", "dnsmasq-base"},      {"rsync", "rsync"},
        {"newuidmap", "uidmap"}, {"btrfs", "btrfs-progs"}, {"sqfs2tar", "squashfs-tools-ng"}};
    for (size_t i = 0; i < sizeof programs / sizeof *programs; i++) {
        if (!host__has_tool(programs[i].name)) {
            problems_add(problems, "program", member,
                         arena_printf(problems->arena, "The program %s is not installed.", programs[i].name),
                         arena_printf(problems->arena, "Install the package %s.", programs[i].package));
        }
    }
}

static void check_namespaces(struct problems *problems, const char *member)
{
    static const char *const kinds[] = {"user", "mnt", "pid", "net", "ipc", "uts", "cgroup"};
    struct arena *arena = problems->arena;
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
        const char *path = arena_printf(arena, "/proc/sys/user/max_%s_namespaces", kinds[i]);
        if (strtol(read_setting(path, arena), NULL, 10) == 0) {
            problems_add(problems, "kernel", member,
                         arena_printf(arena, "The kernel allows no %s namespaces, which containers need.", kinds[i]),
                         arena_printf(arena, "Set the sysctl user.max_%s_namespaces to 65536 or more.", kinds[i]));
        }
    }
}

static void check_confinement(struct problems *problems, const char *member, const struct host_kernel *kernel)
{
    if (*read_setting("/proc/sys/kernel/seccomp/actions_avail", problems->arena) == '\0') {
        problems_add(problems, "kernel", member, "The kernel has no seccomp filters, which containers need.",
                     "Boot a kernel with CONFIG_SECCOMP_FILTER, such as Debian's.");
    }
    if (kernel->apparmor == APPARMOR_UNUSABLE && !kernel->user_namespace) {
        problems_add(problems, "program", member,
                     "The program apparmor_parser is not installed, so containers run without an AppArmor profile.",
                     "Install the package apparmor, and restart the daemon and then the containers.");
    }
}

static bool has_controller(const struct host_kernel *kernel, const char *name, struct arena *arena)
{
    if (!kernel->cgroup2) {
        return access(arena_printf(arena, "/sys/fs/cgroup/%s/cgroup.procs", name), F_OK) == 0;
    }
    return group_has_controller(GROUPS_ROOT, name);
}

static void check_controllers(struct problems *problems, const char *member, const struct host_kernel *kernel)
{
    static const struct {
        const char *name, *key;
    } controllers[] = {{"cpu", "limits.cpu.allowance"},
                       {"cpuset", "limits.cpu"},
                       {"memory", "limits.memory"},
                       {"pids", "limits.processes"}};
    struct arena *arena = problems->arena;
    for (size_t i = 0; i < sizeof controllers / sizeof *controllers; i++) {
        const char *name = controllers[i].name;
        if (!has_controller(kernel, name, arena)) {
            problems_add(
                problems, "kernel", member,
                arena_printf(arena, "The cgroup controller %s, which %s needs, is unavailable.", name,
                             controllers[i].key),
                arena_printf(arena, "Boot without cgroup_disable=%s. In a container, delegate the controller.", name));
        }
    }
}

/* Whether the command succeeds in a new network namespace, which disappears with everything that it created. */
static bool probe(const char *const words[PROBE_WORDS_MAX])
{
    const char *argv[2 + PROBE_WORDS_MAX + 1] = {"unshare", "--net"};
    memcpy(argv + 2, words, PROBE_WORDS_MAX * sizeof *words);
    return tool__run(argv, NULL, NULL, ERROR_IGNORED) == STATUS_OK;
}

/* Tries each feature, because neither /sys/module nor modprobe knows all built-in drivers. */
static void check_networking(struct problems *problems, const char *member)
{
    static const struct {
        const char *module, *users, *words[PROBE_WORDS_MAX];
    } features[] = {
        {"veth", "NICs", {"ip", "link", "add", "probe0", "type", "veth", "peer", "name", "probe1"}},
        {"bridge", "networks", {"ip", "link", "add", "probe0", "type", "bridge"}},
        {"vxlan", "overlays", {"ip", "link", "add", "probe0", "type", "vxlan", "id", "1", "dstport", "4789"}},
        {"nf_tables", "NAT and firewall rules", {"nft", "add", "table", "inet", "probe"}},
    };
    struct arena *arena = problems->arena;
    if (!probe((const char *const[PROBE_WORDS_MAX]){"true"})) {
        return; /* check_namespaces() reports the cause */
    }
    for (size_t i = 0; i < sizeof features / sizeof *features; i++) {
        const char *module = features[i].module;
        if (host__has_tool(features[i].words[0]) && !probe(features[i].words)) {
            problems_add(
                problems, "kernel", member,
                arena_printf(arena, "The kernel lacks %s, which %s need.", module, features[i].users),
                arena_printf(arena, "Run \"modprobe %s\". If that fails after a kernel upgrade, reboot.", module));
        }
    }
}

static void check_id_range(struct problems *problems, const char *member)
{
    struct idmap map;
    if (host__find_idmap("/etc/subuid", "/etc/subgid", &map) < 0) {
        problems_add(problems, "id-range", member,
                     "/etc/subuid and /etc/subgid give root no range of at least 65536 IDs, so the default range is "
                     "used without being reserved.",
                     arena_printf(problems->arena, "Add the line root:%" PRId64 ":%" PRId64 " to both files.", map.uid,
                                  map.size));
    }
}

void check_host(struct problems *problems, const char *member)
{
    struct host_kernel kernel;
    kernel__look("", HOST_TOOLS_PATH, &kernel);
    check_programs(problems, member);
    check_namespaces(problems, member);
    check_confinement(problems, member, &kernel);
    check_controllers(problems, member, &kernel);
    check_networking(problems, member);
    check_id_range(problems, member);
}
