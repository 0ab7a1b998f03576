/* The table of configuration keys and the checks of their values; see key_rules.h. */
#include "key_rules.h"

#include "device_rules.h"
#include "id_ranges.h"
#include "proto/core/core.h"
#include "schedule.h"
#include <ctype.h>
#include <stdio.h>
#include <string.h>

enum {
    PRIORITY_MAX = 10,
    PERCENT_MAX = 10000,  /* gives the largest CPU weight of cgroup v2 */
    PERIOD_MS_MAX = 1000, /* the kernel's longest */
    RAW_LXC_BYTES_MAX = 64 << 10,
    FUSE_ITEM_MAX = 64, /* a type with its program */
};

/* ---- values ---- */

static int wrong(struct error *err, const char *what, const char *value)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value%s \"%.200s\"", what, value);
}

static int check_bool(const char *value, struct error *err)
{
    bool flag;
    return parse_bool(value, &flag) == 0 ? STATUS_OK : wrong(err, " for a boolean", value);
}

static int check_range(const char *value, int64_t min, int64_t max, struct error *err)
{
    int64_t number;
    return parse_i64(value, min, max, &number) == 0 ? STATUS_OK : wrong(err, " for an integer", value);
}

static int check_integer(const char *value, struct error *err)
{
    return check_range(value, INT64_MIN, INT64_MAX, err);
}

static int check_count(const char *value, struct error *err)
{
    return check_range(value, 0, UINT32_MAX, err);
}

static int check_processes(const char *value, struct error *err)
{
    return strcmp(value, "-1") == 0 ? STATUS_OK : check_range(value, 1, INT32_MAX, err); /* -1: no limit */
}

static int check_priority(const char *value, struct error *err)
{
    int64_t number;
    return parse_i64(value, 0, PRIORITY_MAX, &number) == 0 ? STATUS_OK
                                                           : wrong(err, ": must be between 0 and 10, not", value);
}

static int check_size(const char *value, struct error *err)
{
    int64_t bytes;
    return size_parse(value, &bytes) == 0 ? STATUS_OK : wrong(err, ": not a size", value);
}

static int check_memory(const char *value, struct error *err)
{
    int64_t bytes;
    return memory_limit_parse(value, 0, &bytes) == 0 ? STATUS_OK : wrong(err, "", value);
}

static int check_cpus(const char *value, struct error *err)
{
    int64_t count;
    return cpu_limit_parse(value, &count, err);
}

static int check_allowance(const char *value, struct error *err)
{
    struct cpu_allowance allowance;
    return cpu_allowance_parse(value, &allowance) == 0
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid allowance: %.200s", value);
}

static int check_one_of(const char *value, const char *const *choices, struct error *err)
{
    for (size_t i = 0; choices[i]; i++)
        if (str_eq(choices[i], value))
            return STATUS_OK;
    return wrong(err, "", value);
}

static int check_enforce(const char *value, struct error *err)
{
    return check_one_of(value, (const char *const[]){"hard", "soft", NULL}, err);
}

static int check_evacuate(const char *value, struct error *err)
{
    return check_one_of(value, (const char *const[]){"auto", "migrate", "live-migrate", "stop", "force-stop", NULL},
                        err);
}

static int check_shutdown_action(const char *value, struct error *err)
{
    if (str_eq(value, "stateful-stop"))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Stateful stops are not supported: use stop or force-stop");
    return check_one_of(value, (const char *const[]){"stop", "force-stop", NULL}, err);
}

static int check_spread(const char *value, struct error *err)
{
    return check_one_of(value, (const char *const[]){"member", "failure-domain", NULL}, err);
}

/* A word that instances have in common. */
static int check_word(const char *value, struct error *err)
{
    enum { WORD_MAX = 63 };
    size_t len = strlen(value);
    for (size_t i = 0; i < len; i++)
        if (!isalnum((unsigned char)value[i]) && !strchr("-_.", value[i]))
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Invalid value \"%.64s\": only letters, digits, \"-\", \"_\" and \".\" are allowed",
                             value);
    return len <= WORD_MAX ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Longer than %d characters", WORD_MAX);
}

/* Becomes a line of a file. */
static int check_line(const char *value, struct error *err)
{
    return strpbrk(value, "\r\n") ? error_set(err, STATUS_INVALID_ARGUMENT, "Must not have line breaks") : STATUS_OK;
}

/* "ext4=fuse2fs,ntfs=ntfs-3g" */
static int check_fuse(const char *value, struct error *err)
{
    for (const char *at = value; *at; at += strcspn(at, ","), at += *at == ',') {
        at += strspn(at, " ");
        size_t type = strcspn(at, "=, "), length = strcspn(at, ", ");
        if (type == 0 || length >= FUSE_ITEM_MAX || type + 1 >= length || memchr(at + type + 1, '=', length - type - 1))
            return error_set(err, STATUS_INVALID_ARGUMENT, "\"%.*s\" is not of the form \"filesystem=program\"",
                             (int)(length < FUSE_ITEM_MAX ? length : FUSE_ITEM_MAX), at);
    }
    return check_line(value, err);
}

/* "N", "unlimited", or two of them, the soft and the hard limit. */
static int check_resource_limit(const char *value, struct error *err)
{
    int64_t limits[2] = {0, INT64_MAX};
    const char *rest = value;
    for (int i = 0; i < 2; i++) {
        char part[24];
        size_t length = strcspn(rest, ":");
        snprintf(part, sizeof(part), "%.*s", (int)(length < sizeof(part) ? length : 0), rest);
        if (str_eq(part, "unlimited"))
            limits[i] = INT64_MAX;
        else if (parse_i64(part, 0, INT64_MAX, &limits[i]))
            return wrong(err, ": not a limit like 4096, 1024:4096 or unlimited", value);
        rest += length;
        if (!*rest)
            break;
        if (i == 1)
            return wrong(err, ": more than a soft and a hard limit in", value);
        rest++;
    }
    return limits[0] <= limits[1] ? STATUS_OK : wrong(err, ": the soft limit is above the hard one in", value);
}

static int check_modules(const char *value, struct error *err)
{
    for (const char *at = value;; at++) {
        at += strspn(at, " ");
        size_t length = 0;
        while (isalnum((unsigned char)at[length]) || at[length] == '_' || at[length] == '-')
            length++;
        if (!length || at[0] == '-')
            return wrong(err, ": not a list of kernel modules", value);
        at += length;
        at += strspn(at, " ");
        if (!at[strspn(at, ", ")])
            return STATUS_OK;
        if (*at != ',')
            return wrong(err, ": not a list of kernel modules", value);
    }
}

static int check_idmap(const char *value, struct error *err)
{
    struct id_ranges ids = {0};
    int status = id_ranges_add_lines(&ids, value, err);
    id_ranges_free(&ids);
    return status;
}

/* How many ids a container has. */
static int check_idmap_size(const char *value, struct error *err)
{
    return str_eq(value, "auto") ? STATUS_OK : check_count(value, err);
}

/* Lines of a policy: the name of a system call, perhaps what happens then, perhaps only for some arguments; or the architecture that they are for. */
static int check_syscalls(const char *value, struct error *err)
{
    static const char *const actions[] = {"", "allow", "errno", "kill", "trap"};
    for (const char *at = value; *at; at += strcspn(at, "\n"), at += *at == '\n') {
        char name[48] = "", action[16] = "", number[8] = "", line[128];
        snprintf(line, sizeof(line), "%.*s", (int)strcspn(at, "\n"), at);
        line[strcspn(line, "#")] = 0;
        int fields = sscanf(line, " %47s %15[a-z] %7[0-9]", name, action, number);
        bool known = fields < 1 || name[0] == '[';
        for (size_t i = 0; i < sizeof(actions) / sizeof(actions[0]); i++)
            known = known || (str_eq(action, actions[i]) && (fields == 3) == str_eq(action, "errno"));
        if (!known || (fields > 0 && name[0] != '[' && name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789_")]))
            return wrong(err, ": not a system call like \"mount errno 1\":", line);
    }
    return STATUS_OK;
}

/* Reads "25ms" or "25" and advances *text. */
static int read_milliseconds(const char **text, int64_t max, int64_t *out)
{
    char digits[8];
    const size_t length = strspn(*text, "0123456789");
    snprintf(digits, sizeof(digits), "%.*s", (int)(length < sizeof(digits) ? length : 0), *text);
    *text += length;
    *text += str_prefix(*text, "ms") ? strlen("ms") : 0;
    return parse_i64(digits, 1, max, out);
}

int cpu_allowance_parse(const char *text, struct cpu_allowance *out)
{
    char digits[8];
    size_t length = strspn(text, "0123456789");
    *out = (struct cpu_allowance){0};
    if (str_eq(text + length, "%")) {
        snprintf(digits, sizeof(digits), "%.*s", (int)(length < sizeof(digits) ? length : 0), text);
        if (parse_i64(digits, 0, PERCENT_MAX, &out->percent))
            return -1;
        out->percent = out->percent > 0 ? out->percent : 1; /* 0% asks for the smallest share */
        return 0;
    }
    if (read_milliseconds(&text, INT32_MAX, &out->run_ms) || *text++ != '/')
        return -1;
    return read_milliseconds(&text, PERIOD_MS_MAX, &out->of_ms) || *text ? -1 : 0;
}

int memory_limit_parse(const char *text, int64_t total, int64_t *bytes)
{
    char digits[8];
    int64_t percent;
    size_t length = strspn(text, "0123456789");
    if (!str_eq(text + length, "%"))
        return size_parse(text, bytes) == 0 && *bytes > 0 ? 0 : -1;
    if (length >= sizeof(digits))
        return -1;
    snprintf(digits, sizeof(digits), "%.*s", (int)length, text);
    if (parse_i64(digits, 1, PERCENT_MAX, &percent))
        return -1;
    *bytes = total / 100 * percent;
    return 0;
}

/* lxc.net.N.ipv4.address and the like, which configure a NIC without changing what it is connected to. */
static bool is_nic_address(const char *key, size_t length)
{
    static const char *const options[] = {".ipv4.address", ".ipv4.gateway", ".ipv6.address", ".ipv6.gateway"};
    if (!str_prefix(key, "lxc.net."))
        return false;
    const char *index = key + strlen("lxc.net."), *option = index + strspn(index, "0123456789");
    for (size_t i = 0; i < sizeof(options) / sizeof(options[0]) && option > index; i++)
        if (str_prefix(option, options[i]) && option + strlen(options[i]) == key + length)
            return true;
    return false;
}

int raw_lxc_check(const char *text, struct error *err)
{
    static const char *const refused[] = {"lxc.net",     "lxc.log.file",    "lxc.log.syslog",
                                          "lxc.console", "lxc.rootfs.path", "lxc.idmap"};
    if (strlen(text) > RAW_LXC_BYTES_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Longer than %d bytes", RAW_LXC_BYTES_MAX);
    for (const char *line = text; *line; line += strcspn(line, "\r\n"), line += strspn(line, "\r\n")) {
        line += strspn(line, " \t");
        if (!*line || strchr("#\r\n", *line))
            continue;
        size_t key = strcspn(line, " \t=\r\n");
        if (!str_prefix(line, "lxc.") || line[key + strspn(line + key, " \t")] != '=')
            return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid raw.lxc line: %.*s", (int)strcspn(line, "\r\n"),
                             line);
        for (size_t i = 0; i < sizeof(refused) / sizeof(refused[0]); i++)
            if (str_prefix(line, refused[i]) && !is_nic_address(line, key))
                return error_set(err, STATUS_INVALID_ARGUMENT, "Setting %.*s is not allowed in raw.lxc", (int)key,
                                 line);
    }
    return STATUS_OK;
}

/* ---- backups ---- */

static int check_kept(const char *value, struct error *err)
{
    return check_range(value, 1, 1000, err);
}

static int check_backup_schedule(const char *value, struct error *err)
{
    return schedule_check(value, err) == STATUS_OK && schedule_at_start(value)
               ? error_set(err, STATUS_INVALID_ARGUMENT, "Backups are not made at starts: \"@startup\"")
               : (int)err->code;
}

/* ---- replicas ---- */

static int check_replicas(const char *value, struct error *err)
{
    return check_range(value, 0, 16, err);
}

static int check_replica_schedule(const char *value, struct error *err)
{
    return schedule_check(value, err) == STATUS_OK && schedule_at_start(value)
               ? error_set(err, STATUS_INVALID_ARGUMENT, "Replicas are not made at starts: \"@startup\"")
               : (int)err->code;
}

/* ---- keys ---- */

enum effect {
    START, /* from the next start on */
    LIVE,  /* at once */
    NONE,  /* nothing to this host: about the choice of a member, virtual machines, live migration: stored and shown */
};

static const struct instance_key {
    const char *key; /* a trailing '*' stands for any rest */
    enum effect effect;
    int (*check)(const char *value, struct error *err); /* NULL: any text */
    bool own;                                           /* of one instance: no profile has it */
} keys[] = {
    {"agent.nic_config", NONE, check_bool, false},
    {"backups.keep", NONE, check_kept, false},
    {"backups.schedule", NONE, check_backup_schedule, false},
    {"boot.autorestart", LIVE, check_bool, false},
    {"boot.autostart", LIVE, check_bool, false},
    {"boot.autostart.delay", LIVE, check_integer, false},
    {"boot.autostart.priority", LIVE, check_integer, false},
    {"boot.host_shutdown_action", LIVE, check_shutdown_action, false},
    {"boot.host_shutdown_timeout", LIVE, check_integer, false},
    {"boot.stop.priority", LIVE, check_integer, false},
    {"cloud-init.network-config", START, NULL, false},
    {"cloud-init.user-data", START, NULL, false},
    {"cloud-init.vendor-data", START, NULL, false},
    {"cluster.evacuate", LIVE, check_evacuate, false},
    {"environment.*", START, check_line, false},
    {"image.*", START, NULL, true},
    {"limits.cpu", LIVE, check_cpus, false},
    {"limits.cpu.allowance", LIVE, check_allowance, false},
    {"limits.cpu.priority", LIVE, check_priority, false},
    {"limits.disk.priority", LIVE, check_priority, false},
    {"limits.hugepages.64KB", LIVE, check_size, false},
    {"limits.hugepages.1MB", LIVE, check_size, false},
    {"limits.hugepages.2MB", LIVE, check_size, false},
    {"limits.hugepages.1GB", LIVE, check_size, false},
    {"limits.kernel.*", START, check_resource_limit, false},
    {"limits.memory", LIVE, check_memory, false},
    {"limits.memory.enforce", LIVE, check_enforce, false},
    {"limits.memory.hugepages", NONE, check_bool, false},
    {"limits.memory.swap", LIVE, check_bool, false},
    {"limits.memory.swap.priority", LIVE, check_priority, false},
    {"limits.network.priority", LIVE, check_priority, false},
    {"limits.processes", LIVE, check_processes, false},
    {"linux.kernel_modules", START, check_modules, false},
    {"linux.sysctl.*", START, check_line, false},
    {"migration.incremental.memory", NONE, check_bool, false},
    {"migration.incremental.memory.goal", NONE, check_count, false},
    {"migration.incremental.memory.iterations", NONE, check_count, false},
    {"migration.stateful", NONE, check_bool, false},
    {"nvidia.driver.capabilities", START, check_line, false},
    {"nvidia.require.cuda", START, check_line, false},
    {"nvidia.require.driver", START, check_line, false},
    {"nvidia.runtime", START, check_bool, false},
    {"placement.spread", NONE, check_spread, false},
    {"placement.spread.among", NONE, check_word, false},
    {"placement.spread.strict", NONE, check_bool, false},
    {"placement.together", NONE, check_word, false},
    {"placement.together.strict", NONE, check_bool, false},
    {"raw.apparmor", START, NULL, false},
    {"raw.idmap", START, check_idmap, false},
    {"raw.lxc", START, raw_lxc_check, false},
    {"raw.qemu", NONE, NULL, false},
    {"raw.qemu.conf", NONE, NULL, false},
    {"raw.seccomp", START, NULL, false},
    {"replica.members", NONE, check_replicas, false},
    {"replica.schedule", NONE, check_replica_schedule, false},
    {"security.agent.metrics", NONE, check_bool, false},
    {"security.devlxd", LIVE, check_bool, false},
    {"security.devlxd.images", LIVE, check_bool, false},
    {"security.idmap.base", START, check_count, false},
    {"security.idmap.isolated", START, check_bool, false},
    {"security.idmap.size", START, check_idmap_size, false},
    {"security.nesting", START, check_bool, false},
    {"security.privileged", START, check_bool, false},
    {"security.protection.delete", LIVE, check_bool, false},
    {"security.protection.shift", START, check_bool, false},
    {"security.secureboot", NONE, check_bool, false},
    {"security.syscalls.allow", START, check_syscalls, false},
    {"security.syscalls.blacklist", START, check_syscalls, false}, /* former names of deny… and allow */
    {"security.syscalls.blacklist_compat", START, check_bool, false},
    {"security.syscalls.blacklist_default", START, check_bool, false},
    {"security.syscalls.deny", START, check_syscalls, false},
    {"security.syscalls.deny_compat", START, check_bool, false},
    {"security.syscalls.deny_default", START, check_bool, false},
    {"security.syscalls.intercept.bpf", START, check_bool, false},
    {"security.syscalls.intercept.bpf.devices", START, check_bool, false},
    {"security.syscalls.intercept.mknod", START, check_bool, false},
    {"security.syscalls.intercept.mount", START, check_bool, false},
    {"security.syscalls.intercept.mount.allowed", START, check_line, false},
    {"security.syscalls.intercept.mount.fuse", START, check_fuse, false},
    {"security.syscalls.intercept.mount.shift", START, check_bool, false},
    {"security.syscalls.intercept.sched_setscheduler", START, check_bool, false},
    {"security.syscalls.intercept.setxattr", START, check_bool, false},
    {"security.syscalls.intercept.sysinfo", START, check_bool, false},
    {"security.syscalls.whitelist", START, check_syscalls, false},
    {"snapshots.expiry", NONE, NULL, false},
    {"snapshots.pattern", NONE, NULL, false},
    {"snapshots.schedule", NONE, schedule_check, false},
    {"snapshots.schedule.stopped", NONE, check_bool, false},
    {"user.*", START, NULL, false},
    {"volatile.*", START, NULL, true},
};

static const struct instance_key *find_key(const char *key)
{
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        size_t stem = strlen(keys[i].key) - 1;
        bool open = keys[i].key[stem] == '*';
        if (open ? strncmp(keys[i].key, key, stem) == 0 && key[stem] : str_eq(keys[i].key, key))
            return &keys[i];
    }
    return NULL;
}

bool instance_key_live(const char *key)
{
    const struct instance_key *rule = find_key(key);
    return rule && rule->effect == LIVE;
}

/* Names that end up in names of files, or in lines of one. */
static bool rest_valid(const char *key)
{
    static const char *const resources[] = {"as",      "core",     "cpu",        "data",   "fsize", "locks",
                                            "memlock", "msgqueue", "nice",       "nofile", "nproc", "rss",
                                            "rtprio",  "rttime",   "sigpending", "stack"};
    if (str_prefix(key, "limits.kernel.")) {
        for (size_t i = 0; i < sizeof(resources) / sizeof(resources[0]); i++)
            if (str_eq(key + strlen("limits.kernel."), resources[i]))
                return true;
        return false;
    }
    if (str_prefix(key, "linux.sysctl."))
        for (const char *c = key; *c; c++)
            if (!isalnum((unsigned char)*c) && !strchr("._-/", *c))
                return false;
    return !str_prefix(key, "environment.") || (str_plain(key) && !strchr(key, '='));
}

int instance_key_check(const char *key, const char *value, bool profile, struct error *err)
{
    const struct instance_key *rule = find_key(key);
    if (!rule || (profile && rule->own) || !rest_valid(key))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown configuration key: %.255s", key);
    if (str_empty(value))
        return STATUS_OK;
    if (rule->check && rule->check(value, err))
        return error_prefix(err, "Invalid config: %s", key);
    return STATUS_OK;
}
