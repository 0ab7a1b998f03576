/* The keys of instances and profiles, and the parsers of their values. See key_rules.h. */
#include "key_rules.h"

#include "id_ranges.h"
#include "instance_type.h"
#include "oci_rules.h"
#include "proto/core/hint.h"
#include "server/model/backups/target_reference.h"
#include "server/model/device_rules.h"
#include "server/model/keys/key_hints.h"
#include "server/model/machines/machine_hardware.h"
#include "server/model/machines/machine_identity.h"
#include "server/model/schedule.h"
#include "swap_limit.h"
#include <ctype.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    PRIORITY_MAX = 10,
    PERCENT_MAX = 10000,  /* gives the largest CPU weight of cgroup v2 */
    PERIOD_MS_MAX = 1000, /* the longest period that the kernel accepts */
    RAW_LXC_BYTES_MAX = 64 << 10,
    FUSE_ITEM_MAX = 64, /* bytes of one "type=program" pair */
};

/* ---- values ---- */

static int invalid_value(struct error *err, const char *what, const char *value)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value%s \"%.200s\"", what, value);
}

static int check_cpus(const char *value, struct error *err)
{
    int64_t count;
    if (cpu_limit_parse(value, &count, err) == STATUS_OK) {
        return STATUS_OK;
    }
    return error_hint(err, "%s",
                      strpbrk(value, ".%") != NULL
                          ? "use whole CPUs here, and limits.cpu.allowance for a part of one, such as 50ms/100ms"
                          : "use a number of CPUs such as 2, or a set such as 0-1 or 0,3");
}

static int check_allowance(const char *value, struct error *err)
{
    struct cpu_allowance allowance;
    if (cpu_allowance_parse(value, &allowance) == 0)
        return STATUS_OK;
    error_set(err, STATUS_INVALID_ARGUMENT, "Invalid allowance: %.200s", value);
    return error_hint(err, "use a share such as 50%%, or a hard limit such as 25ms/100ms");
}

/* The label that a group of instances shares. */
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

/* The value becomes one line of a file. */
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
            return invalid_value(err, ": not a limit like 4096, 1024:4096 or unlimited", value);
        rest += length;
        if (!*rest)
            break;
        if (i == 1)
            return invalid_value(err, ": more than a soft and a hard limit in", value);
        rest++;
    }
    return limits[0] <= limits[1] ? STATUS_OK : invalid_value(err, ": the soft limit is above the hard one in", value);
}

static int check_modules(const char *value, struct error *err)
{
    for (const char *at = value;; at++) {
        at += strspn(at, " ");
        size_t length = 0;
        while (isalnum((unsigned char)at[length]) || at[length] == '_' || at[length] == '-')
            length++;
        if (!length || at[0] == '-')
            return invalid_value(err, ": not a list of kernel modules", value);
        at += length;
        at += strspn(at, " ");
        if (!at[strspn(at, ", ")])
            return STATUS_OK;
        if (*at != ',')
            return invalid_value(err, ": not a list of kernel modules", value);
    }
}

static int check_idmap(const char *value, struct error *err)
{
    struct id_ranges ids = {0};
    int status = id_ranges_add_lines(&ids, value, err);
    id_ranges_free(&ids);
    return status;
}

/* Each line names a system call, optionally with an action and argument filters, or an architecture in brackets. */
static int check_syscalls(const char *value, struct error *err)
{
    static const char *const actions[] = {"", "allow", "errno", "kill", "trap"};
    for (const char *at = value; *at; at += strcspn(at, "\n"), at += *at == '\n') {
        char name[48] = "", action[16] = "", number[8] = "", line[128];
        snprintf(line, sizeof(line), "%.*s", (int)strcspn(at, "\n"), at);
        line[strcspn(line, "#")] = 0;
        int fields = sscanf(line, " %47s %15[a-z] %7[0-9]", name, action, number);
        bool known = fields < 1 || name[0] == '[';
        for (size_t i = 0; i < countof(actions); i++)
            known = known || (str_eq(action, actions[i]) && (fields == 3) == str_eq(action, "errno"));
        if (!known || (fields > 0 && name[0] != '[' && name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789_")]))
            return invalid_value(err, ": not a system call like \"mount errno 1\":", line);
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
    for (size_t i = 0; i < countof(options) && option > index; i++)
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
        for (size_t i = 0; i < countof(refused); i++)
            if (str_prefix(line, refused[i]) && !is_nic_address(line, key))
                return error_set(err, STATUS_INVALID_ARGUMENT, "Setting %.*s is not allowed in raw.lxc", (int)key,
                                 line);
    }
    return STATUS_OK;
}

static bool is_process_limit(const char *value)
{
    return str_eq(value, "-1") || atoll(value) > 0; /* -1 means no limit */
}

static bool is_memory_limit(const char *value)
{
    int64_t bytes;
    return memory_limit_parse(value, 0, &bytes) == 0;
}

static bool is_swap_limit(const char *value)
{
    struct swap_limit limit;
    return swap_limit_parse(value, &limit) == 0;
}

static bool is_idmap_size(const char *value)
{
    int64_t count;
    return str_eq(value, "auto") || parse_i64(value, 0, UINT32_MAX, &count) == 0;
}

/* ---- keys ---- */

/* In an error, the quoted value follows the rule. */
#define INVALID "Invalid value"
#define INVALID_INTEGER "Invalid value for an integer"

static const struct value_type boolean = {VALUE_BOOL, "Invalid value for a boolean"};
static const struct value_type autostart = {VALUE_BOOL, "Invalid value for a boolean", .aliases = "last-state"};
static const struct value_type integer = {VALUE_INTEGER, INVALID_INTEGER, .min = INT64_MIN, .max = INT64_MAX};
static const struct value_type uint32 = {VALUE_INTEGER, INVALID_INTEGER, .max = UINT32_MAX};
static const struct value_type backup_count = {VALUE_INTEGER, INVALID_INTEGER, .min = 1, .max = 1000};
static const struct value_type backup_periods = {VALUE_INTEGER, INVALID_INTEGER, .max = 1000};
static const struct value_type rehearsal_seconds = {VALUE_INTEGER, INVALID_INTEGER, .min = 1, .max = 86400};
static const struct value_type replica_count = {VALUE_INTEGER, INVALID_INTEGER, .max = 16};
static const struct value_type process_limit = {VALUE_INTEGER, INVALID_INTEGER, is_process_limit, .min = -1,
                                                .max = INT32_MAX};
static const struct value_type priority = {VALUE_INTEGER, "Invalid value: must be between 0 and 10, not",
                                           .max = PRIORITY_MAX};
static const struct value_type byte_size = {VALUE_SIZE, "Invalid value: not a size"};
static const struct value_type memory_limit = {VALUE_STRING, INVALID, is_memory_limit};
static const struct value_type swap_size = {VALUE_STRING, "Invalid value: neither a boolean nor a size with a unit",
                                            is_swap_limit};
static const struct value_type idmap_size = {VALUE_STRING, INVALID_INTEGER, is_idmap_size};
static const struct value_type enforcement = {VALUE_STRING, INVALID, .choices = "hard soft"};
static const struct value_type evacuation_mode = {VALUE_STRING, INVALID,
                                                  .choices = "auto migrate live-migrate stop force-stop stateful-stop"};
static const struct value_type shutdown_action = {VALUE_STRING, INVALID, .choices = "stop force-stop stateful-stop"};
static const struct value_type disk_volumes = {VALUE_STRING, INVALID, .choices = "root all-exclusive"};
static const struct value_type spread_scope = {VALUE_STRING, INVALID, .choices = "member failure-domain"};
static const struct value_type cpu_limit = {VALUE_STRING, .check = check_cpus};
static const struct value_type cpu_time = {VALUE_STRING, .check = check_allowance};
static const struct value_type resource_limit = {VALUE_STRING, .check = check_resource_limit};
static const struct value_type group_label = {VALUE_STRING, .check = check_word};
static const struct value_type one_line = {VALUE_STRING, .check = check_line};
static const struct value_type fuse_list = {VALUE_STRING, .check = check_fuse};
static const struct value_type module_list = {VALUE_STRING, .check = check_modules};
static const struct value_type backup_target = {VALUE_STRING, .check = target_reference_check_or_member};
static const struct value_type backup_schedule = {VALUE_STRING, .check = schedule_check_backups};
static const struct value_type replica_schedule = {VALUE_STRING, .check = schedule_check_replicas};
static const struct value_type snapshot_schedule = {VALUE_STRING, .check = schedule_check};
static const struct value_type command_line = {VALUE_STRING, .check = oci_check_command};
static const struct value_type directory = {VALUE_STRING, .check = oci_check_directory};
static const struct value_type duration = {VALUE_STRING, .check = oci_check_duration};
static const struct value_type interval = {VALUE_STRING, .check = oci_check_interval};
static const struct value_type address_list = {VALUE_STRING, .check = oci_check_nameservers};
static const struct value_type domain_list = {VALUE_STRING, .check = oci_check_domains};
static const struct value_type retry_count = {VALUE_INTEGER, INVALID_INTEGER, .min = 1, .max = 1000};
static const struct value_type stream_mode = {VALUE_STRING, INVALID, .choices = "unattended pipes terminal console"};
static const struct value_type variable_list = {VALUE_STRING, .check = oci_check_variables};
static const struct value_type restart_condition = {VALUE_STRING, INVALID, .choices = "always on-failure"};
static const struct value_type cd_bus = {VALUE_STRING, INVALID, .choices = "virtio-scsi sata usb"};
static const struct value_type clock_base = {VALUE_STRING, INVALID, .choices = "utc localtime"};
static const struct value_type platform = {VALUE_STRING, INVALID, .choices = "lxd generic"};
static const struct value_type smbios_text = {VALUE_STRING, "Invalid value: must be one line of at most 512 bytes, not",
                                              machine_smbios_text_valid};
static const struct value_type smbios_uuid = {VALUE_STRING, "Invalid value: not a UUID", uuid_valid};
static const struct value_type drive_id_scheme = {VALUE_STRING, INVALID, .choices = MACHINE_DRIVE_ID_SCHEMES};
static const struct value_type idmap_lines = {VALUE_LINES, .check = check_idmap};
static const struct value_type lxc_lines = {VALUE_LINES, .check = raw_lxc_check};
static const struct value_type syscall_lines = {VALUE_LINES, .check = check_syscalls};

/* Profiles can have the keys of both types, and a key of the other type has no effect. See type_rules.h. */
#define CONTAINERS .only = "container"
#define MACHINES .only = "virtual-machine"

static const struct config_key rows[] = {
    {"agent.freeze", &boolean, "true", KEY_LIVE,
     "Let the guest agent flush and freeze the file systems for snapshots, backups, copies and replica updates. "
     "Otherwise they are crash-consistent. If `image.os` names Windows, the key must be set explicitly.",
     MACHINES},
    {"agent.nic_config", &boolean, "false", KEY_NEXT_START, "Let the guest agent apply the `name` and `mtu` of NICs.",
     MACHINES},
    {"backups.freeze", &boolean, "true", KEY_LIVE,
     "Freeze the instance while a backup copies it and its volumes, so that they show one instant even in pools "
     "without snapshots. If the pool lacks the space for the copies, that lasts for the whole backup. `false` accepts "
     "inconsistent backups instead."},
    {"backups.keep", &backup_count, "3", KEY_LIVE, "Number of backups from `backups.schedule` to keep."},
    {"backups.keep.daily", &backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup from each of this many days."},
    {"backups.keep.monthly", &backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup from each of this many months."},
    {"backups.keep.weekly", &backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup from each of this many weeks."},
    {"backups.rehearsal.command", &command_line, NULL, KEY_LIVE,
     "Command that must succeed in a rehearsal of the backup, or `none`. Default: an application's health check."},
    {"backups.rehearsal.schedule", &backup_schedule, NULL, KEY_LIVE,
     "When to rehearse the newest backup in `backups.target`: an alias such as `@weekly`, or a cron expression."},
    {"backups.rehearsal.timeout", &rehearsal_seconds, "300", KEY_LIVE,
     "Seconds after the start within which the check of a rehearsal must pass."},
    {"backups.schedule", &backup_schedule, NULL, KEY_LIVE,
     "When to create backups: an alias such as `@daily`, or a five-field cron expression."},
    {"backups.snapshots", &boolean, "true", KEY_LIVE, "Include the snapshots in scheduled backups."},
    {"backups.target", &backup_target, NULL, KEY_LIVE,
     "Backup target that receives the scheduled backups, or `@member` to keep them on the member. "
     "Default: the only target, or else `@member`."},
    {"boot.autorestart", &boolean, "false", KEY_LIVE, "Restart the instance automatically when it exits unexpectedly."},
    {"boot.autorestart.condition", &restart_condition, "always", KEY_LIVE,
     "Whether `boot.autorestart` applies `always`, or only `on-failure`: after a crash or an exit status "
     "other than 0."},
    {"boot.autostart", &autostart, NULL, KEY_LIVE,
     "Start the instance when its member starts. By default, or with `last-state`, only if it was running before."},
    {"boot.autostart.delay", &integer, "0", KEY_LIVE, "Seconds to wait before the next instance is started."},
    {"boot.autostart.priority", &integer, "0", KEY_LIVE, "Instances with a higher value start first."},
    {"boot.host_shutdown_action", &shutdown_action, "stop", KEY_LIVE,
     "How the instance is stopped when its member shuts down: `stop`, `force-stop` or, for a virtual machine, "
     "`stateful-stop`."},
    {"boot.host_shutdown_timeout", &integer, "30", KEY_LIVE,
     "Seconds to wait for a clean stop when its member shuts down, before it is killed; -1 waits for the maximum of "
     "one "
     "hour. If set, it also lets moves, evacuations, restores and rebuilds kill it, which otherwise wait ten minutes "
     "and fail."},
    {"boot.stop.priority", &integer, "0", KEY_LIVE, "Instances with a higher value stop first."},
    {"boot.without_quorum", &boolean, "false", KEY_LIVE,
     "Start the instance after its host's boot even if the cluster has no quorum. Not with replicas or shared pools."},
    {"cloud-init.network-config", &any_lines, NULL, KEY_NEXT_START, "Network configuration for cloud-init.",
     .secrecy = KEY_PRIVATE},
    {"cloud-init.user-data", &any_lines, NULL, KEY_NEXT_START, "User data for cloud-init.", .secrecy = KEY_PRIVATE},
    {"cloud-init.vendor-data", &any_lines, NULL, KEY_NEXT_START, "Vendor data for cloud-init; user data overrides it.",
     .secrecy = KEY_PRIVATE},
    {"cluster.evacuate", &evacuation_mode, "auto", KEY_LIVE,
     "What an evacuation does with the instance: `auto`, `migrate`, `live-migrate`, `stop`, `force-stop` or "
     "`stateful-stop`."},
    {"environment.*", &one_line, NULL, KEY_LIVE,
     "Environment variables for `exec`, and from the next start for the init process. Values cannot contain line "
     "breaks.",
     .secrecy = KEY_PRIVATE},
    {"hardware.cd_bus", &cd_bus, "virtio-scsi", KEY_NEXT_START,
     "Bus of the CDs that have no `io.bus`: `virtio-scsi`, `sata` or `usb`.", MACHINES},
    {"hardware.clock", &clock_base, "utc", KEY_NEXT_START,
     "Time that the machine's hardware clock shows: `utc`, or the member's `localtime`.", MACHINES},
    {"hardware.hyperv", &boolean, "false", KEY_NEXT_START,
     "Offer the features of Hyper-V that make Windows faster under KVM, and that allow live moves.", MACHINES},
    {MACHINE_PLATFORM_KEY, &platform, "lxd", KEY_NEXT_START,
     "What the guest recognizes: `lxd`, so that LXD's images load the agent and cloud-init asks it for data, or "
     "`generic` (set by imports from other hypervisors).",
     MACHINES},
    {MACHINE_SMBIOS_PREFIX "family", &smbios_text, NULL, KEY_NEXT_START, "Family in the system information of SMBIOS.",
     MACHINES},
    {MACHINE_SMBIOS_PREFIX "manufacturer", &smbios_text, NULL, KEY_NEXT_START,
     "Manufacturer in the system information of SMBIOS.", MACHINES},
    {MACHINE_SMBIOS_PREFIX "product", &smbios_text, NULL, KEY_NEXT_START,
     "Product name in the system information of SMBIOS.", MACHINES},
    {MACHINE_SMBIOS_PREFIX "serial", &smbios_text, NULL, KEY_NEXT_START,
     "Serial number in the system information of SMBIOS.", MACHINES},
    {MACHINE_SMBIOS_PREFIX "sku", &smbios_text, NULL, KEY_NEXT_START, "SKU number in the system information of SMBIOS.",
     MACHINES},
    {MACHINE_SMBIOS_PREFIX "version", &smbios_text, NULL, KEY_NEXT_START,
     "Version in the system information of SMBIOS.", MACHINES},
    {"healthcheck.command", &command_line, NULL, KEY_LIVE,
     "Command that checks an application's health, or `none`. Default: the image's.", CONTAINERS},
    {"healthcheck.interval", &interval, "30s", KEY_LIVE, "Time between health checks, unless the image sets it.",
     CONTAINERS},
    {"healthcheck.retries", &retry_count, "3", KEY_LIVE,
     "Consecutive failed checks that make an application unhealthy, unless the image sets it.", CONTAINERS},
    {"healthcheck.start_interval", &interval, "5s", KEY_LIVE,
     "Time between health checks during the start period, unless the image sets it.", CONTAINERS},
    {"healthcheck.start_period", &duration, "0s", KEY_LIVE,
     "Time after a start in which failed checks do not count, unless the image sets it.", CONTAINERS},
    {"healthcheck.timeout", &interval, "30s", KEY_LIVE,
     "Time after which a health check fails, unless the image sets it.", CONTAINERS},
    {"image.*", &any_string, NULL, KEY_LIVE, "Properties of the image from which the instance was created.",
     .instance_only = true},
    {"limits.cpu", &cpu_limit, NULL, KEY_LIVE,
     "Number of CPUs (`2`), or a set of CPUs (`0-1`, `0,3`). A virtual machine has 1 by default."},
    {"limits.cpu.allowance", &cpu_time, NULL, KEY_LIVE,
     "Share of CPU time under contention (`50%`), or a hard limit (`25ms/100ms`).", CONTAINERS},
    {"limits.cpu.priority", &priority, "10", KEY_LIVE, "CPU priority under contention, 0 to 10.", CONTAINERS},
    {"limits.disk.priority", &priority, NULL, KEY_LIVE, "Disk I/O priority under contention, 0 to 10.", CONTAINERS},
    {"limits.hugepages.64KB", &byte_size, NULL, KEY_LIVE, "Limit on huge pages of 64KB, in bytes.", CONTAINERS},
    {"limits.hugepages.1MB", &byte_size, NULL, KEY_LIVE, "Limit on huge pages of 1MB, in bytes.", CONTAINERS},
    {"limits.hugepages.2MB", &byte_size, NULL, KEY_LIVE, "Limit on huge pages of 2MB, in bytes.", CONTAINERS},
    {"limits.hugepages.1GB", &byte_size, NULL, KEY_LIVE, "Limit on huge pages of 1GB, in bytes.", CONTAINERS},
    {"limits.kernel.*", &resource_limit, NULL, KEY_NEXT_START,
     "Resource limits (`ulimit`), as one value or soft and hard: `limits.kernel.nofile=1024:4096`.", CONTAINERS},
    {"limits.memory", &memory_limit, NULL, KEY_LIVE,
     "Memory limit: a size (`512MiB`) or a percentage of the host's RAM (`10%`). A virtual machine has 1GiB by "
     "default."},
    {"limits.memory.enforce", &enforcement, "hard", KEY_LIVE,
     "Whether the memory limit is `hard` or `soft`. An instance may exceed a soft limit while the host has free "
     "memory.",
     CONTAINERS},
    {"limits.memory.hugepages", &boolean, "false", KEY_NEXT_START, "Take the memory from the host's huge pages.",
     MACHINES},
    {"limits.memory.swap", &swap_size, "true", KEY_LIVE,
     "Whether the instance's memory may be swapped out (`true`, `false`), or how much swap space it may use in "
     "addition to `limits.memory` (`1GiB`).",
     CONTAINERS},
    {"limits.memory.swap.priority", &priority, "10", KEY_LIVE,
     "Swap priority, 0 to 10 (cgroup v1 only). With a higher value, memory is swapped out later.", CONTAINERS},
    {"limits.network.priority", &priority, NULL, KEY_LIVE, "Priority of outgoing traffic, 0 to 10."},
    {"limits.processes", &process_limit, NULL, KEY_LIVE,
     "Maximum number of processes and threads, at least 1; -1 means no limit.", CONTAINERS},
    {"linux.kernel_modules", &module_list, NULL, KEY_LIVE,
     "Comma-separated kernel modules that the host loads for the instance.", CONTAINERS},
    {"linux.sysctl.*", &one_line, NULL, KEY_NEXT_START,
     "Kernel parameters for the container: `linux.sysctl.net.ipv4.ip_forward=1`.", CONTAINERS},
    {"migration.incremental.memory", &boolean, NULL, KEY_IGNORED, "Accepted but ignored (live migration)."},
    {"migration.incremental.memory.goal", &uint32, NULL, KEY_IGNORED, "Accepted but ignored (live migration)."},
    {"migration.incremental.memory.iterations", &uint32, NULL, KEY_IGNORED, "Accepted but ignored (live migration)."},
    {"migration.stateful", &boolean, "true", KEY_LIVE,
     "Allow a virtual machine to move live and to save its state. If it is `false` at a start, the machine gets all "
     "features of its host's CPU. Containers ignore it."},
    {"nvidia.driver.capabilities", &one_line, "compute,utility", KEY_NEXT_START,
     "Driver capabilities that `nvidia.runtime` provides.", CONTAINERS},
    {"nvidia.require.cuda", &one_line, NULL, KEY_NEXT_START, "CUDA version that `nvidia.runtime` requires.",
     CONTAINERS},
    {"nvidia.require.driver", &one_line, NULL, KEY_NEXT_START, "Driver version that `nvidia.runtime` requires.",
     CONTAINERS},
    {"nvidia.runtime", &boolean, "false", KEY_NEXT_START, "Pass the host's NVIDIA libraries into the container.",
     CONTAINERS},
    {"oci.cmd", &command_line, NULL, KEY_NEXT_START, "Arguments that replace the `Cmd` of an application's image.",
     CONTAINERS},
    {"oci.cwd", &directory, NULL, KEY_NEXT_START, "Working directory of an application. Default: the image's.",
     CONTAINERS},
    {"oci.dns.nameservers", &address_list, NULL, KEY_NEXT_START,
     "Comma-separated DNS servers of an application. Default: those of its first network.", CONTAINERS},
    {"oci.dns.search", &domain_list, NULL, KEY_NEXT_START,
     "Comma-separated search domains of an application. Default: those of its first network.", CONTAINERS},
    {"oci.entrypoint", &command_line, NULL, KEY_NEXT_START,
     "Command line that replaces the `Entrypoint` and `Cmd` of an application's image.", CONTAINERS},
    {"oci.environment", &variable_list, NULL, KEY_NEXT_START,
     "Variables of an application, as `NAME=VALUE` words with a shell's quoting. Values may be empty or have several "
     "lines. `environment.*` takes precedence.",
     CONTAINERS, .secrecy = KEY_PRIVATE},
    {"oci.gid", &uint32, NULL, KEY_NEXT_START, "Group ID of an application. Default: that of its user.", CONTAINERS},
    {"oci.init", &boolean, "true", KEY_NEXT_START,
     "Run an application's program under a small init. With `false`, the program is process 1.", CONTAINERS},
    {"oci.streams", &stream_mode, "console", KEY_NEXT_START,
     "Standard streams of an application: `unattended` (set for new ones), `pipes`, `terminal` or `console`.",
     CONTAINERS},
    {"oci.uid", &uint32, NULL, KEY_NEXT_START, "User ID of an application. Default: the image's user.", CONTAINERS},
    {"placement.group", &group_label, NULL, KEY_LIVE,
     "LXD's name for anti-affinity among the instances with the same value. It provides the defaults of "
     "`placement.spread` (`member`) and `placement.spread.among`."},
    {"placement.spread", &spread_scope, NULL, KEY_LIVE,
     "Anti-affinity: place instances that have this key on different members (`member`) or in different failure "
     "domains (`failure-domain`)."},
    {"placement.spread.among", &group_label, NULL, KEY_LIVE,
     "Apply the anti-affinity only among instances with the same value."},
    {"placement.spread.strict", &boolean, "false", KEY_LIVE, "Refuse a placement that violates the anti-affinity."},
    {"placement.together", &group_label, NULL, KEY_LIVE,
     "Affinity: place instances with the same value on the same member."},
    {"placement.together.strict", &boolean, "false", KEY_LIVE, "Refuse a placement that violates the affinity."},
    {"protection.keep_last_contents", &boolean, "true", KEY_LIVE,
     "When the root disk has become entirely empty, keep its last backup and replica state with contents."},
    {"raw.apparmor", &any_lines, NULL, KEY_NEXT_START,
     "Additional rules for the AppArmor profile. Hosts without AppArmor refuse deny rules."},
    {"raw.idmap", &idmap_lines, NULL, KEY_NEXT_START,
     "Host UIDs and GIDs to map into the container, one range on each line: `both 1000 1000`.", CONTAINERS},
    {"raw.lxc", &lxc_lines, NULL, KEY_NEXT_START,
     "Additional liblxc configuration. Keys for the root file system, the ID map, the console, the log file and NICs "
     "(except their addresses and gateways) are refused.",
     CONTAINERS},
    {"raw.qemu", &any_lines, NULL, KEY_NEXT_START, "Additional arguments for QEMU.", MACHINES},
    {"raw.qemu.conf", &any_lines, NULL, KEY_NEXT_START, "Additional sections in QEMU's configuration format.",
     MACHINES},
    {"raw.seccomp", &any_lines, NULL, KEY_NEXT_START,
     "A complete seccomp policy, which replaces the `security.syscalls.*` lists.", CONTAINERS},
    {"replica.members", &replica_count, "0", KEY_LIVE, "Number of other members that keep a replica for failover."},
    {"replica.schedule", &replica_schedule, "*/15 * * * *", KEY_LIVE,
     "When to update replicas: an alias such as `@hourly`, a five-field cron expression, or an accepted loss such as "
     "`@within 5s`."},
    {"security.agent.metrics", &boolean, "true", KEY_NEXT_START, "Collect metrics from the guest agent.", MACHINES},
    {"security.csm", &boolean, "false", KEY_NEXT_START,
     "Boot with a BIOS instead of UEFI. It needs `security.secureboot=false`.", MACHINES},
    {"security.devlxd", &boolean, "true", KEY_LIVE, "Serve the guest API at `/dev/lxd/sock`."},
    {"security.devlxd.images", &boolean, "false", KEY_LIVE,
     "Allow public images to be downloaded through the guest API."},
    {"security.idmap.base", &uint32, NULL, KEY_NEXT_START, "First host ID of the container's UID/GID map.", CONTAINERS},
    {"security.idmap.isolated", &boolean, "false", KEY_NEXT_START, "Use a UID/GID map that no other container shares.",
     CONTAINERS},
    {"security.idmap.size", &idmap_size, "auto", KEY_NEXT_START,
     "Number of IDs in an isolated UID/GID map; `auto` means 65536.", CONTAINERS},
    {"security.nesting", &boolean, NULL, KEY_NEXT_START,
     "Allow containers inside a container, or virtual machines inside a virtual machine. Default: `false` for a "
     "container, `true` for a machine."},
    {"security.privileged", &boolean, "false", KEY_NEXT_START,
     "Run without a user namespace: the container's root is the host's root. Use it only for fully trusted workloads.",
     CONTAINERS},
    {"security.protection.delete", &boolean, "false", KEY_LIVE,
     "Prevent the deletion of the instance, and the replacement of its data and that of its custom volumes by a "
     "refresh, a rebuild or a restore."},
    {"security.protection.shift", &boolean, "false", KEY_LIVE,
     "Refuse a start that would have to change the owners of the instance's files.", CONTAINERS},
    {"security.protection.start", &boolean, "false", KEY_LIVE,
     "Prevent every start of the instance, including automatic ones. A running instance keeps running."},
    {"security.protection.state", &boolean, "true", KEY_LIVE,
     "Keep the keys of a removed TPM, and fail an automatic start that cannot load a machine's saved state. With "
     "`false`, the next start deletes both."},
    {"security.secureboot", &boolean, "true", KEY_NEXT_START, "Enforce UEFI Secure Boot with Microsoft's keys.",
     MACHINES},
    {"security.syscalls.allow", &syscall_lines, NULL, KEY_NEXT_START,
     "The only system calls that are allowed, one on each line.", CONTAINERS},
    {"security.syscalls.blacklist", &syscall_lines, NULL, KEY_NEXT_START, "Former name of `security.syscalls.deny`.",
     CONTAINERS},
    {"security.syscalls.blacklist_compat", &boolean, NULL, KEY_NEXT_START,
     "Former name of `security.syscalls.deny_compat`.", CONTAINERS},
    {"security.syscalls.blacklist_default", &boolean, NULL, KEY_NEXT_START,
     "Former name of `security.syscalls.deny_default`.", CONTAINERS},
    {"security.syscalls.deny", &syscall_lines, NULL, KEY_NEXT_START, "System calls that are denied, one on each line.",
     CONTAINERS},
    {"security.syscalls.deny_compat", &boolean, "false", KEY_NEXT_START, "Deny the system calls of 32-bit programs.",
     CONTAINERS},
    {"security.syscalls.deny_default", &boolean, "true", KEY_NEXT_START, "Deny system calls that could harm the host.",
     CONTAINERS},
    {"security.syscalls.intercept.bpf", &boolean, "false", KEY_NEXT_START,
     "Load BPF programs on the container's behalf, of the types that `security.syscalls.intercept.bpf.devices` "
     "allows.",
     CONTAINERS},
    {"security.syscalls.intercept.bpf.devices", &boolean, "false", KEY_NEXT_START,
     "Allow BPF programs that control a cgroup's device access.", CONTAINERS},
    {"security.syscalls.intercept.mknod", &boolean, "false", KEY_NEXT_START,
     "Create harmless device nodes on the container's behalf.", CONTAINERS},
    {"security.syscalls.intercept.mount", &boolean, "false", KEY_NEXT_START,
     "Mount file systems of block devices on the container's behalf.", CONTAINERS},
    {"security.syscalls.intercept.mount.allowed", &one_line, NULL, KEY_NEXT_START,
     "File system types that are mounted on the container's behalf: `ext4,btrfs`. The host's kernel then parses data "
     "that the container controls.",
     CONTAINERS},
    {"security.syscalls.intercept.mount.fuse", &fuse_list, NULL, KEY_NEXT_START,
     "File system types that a FUSE program in the container mounts instead: `ext4=fuse2fs`. The container needs "
     "`mount.fuse` and `/dev/fuse`.",
     CONTAINERS},
    {"security.syscalls.intercept.mount.shift", &boolean, "false", KEY_NEXT_START,
     "Apply the container's UID/GID map to intercepted mounts.", CONTAINERS},
    {"security.syscalls.intercept.sched_setscheduler", &boolean, "false", KEY_NEXT_START,
     "Allow real-time scheduling priorities.", CONTAINERS},
    {"security.syscalls.intercept.setxattr", &boolean, "false", KEY_NEXT_START,
     "Set the extended attributes that overlayfs needs.", CONTAINERS},
    {"security.syscalls.intercept.sysinfo", &boolean, "false", KEY_NEXT_START,
     "Make `sysinfo` report the container's limits instead of the host's figures.", CONTAINERS},
    {"security.syscalls.whitelist", &syscall_lines, NULL, KEY_NEXT_START, "Former name of `security.syscalls.allow`.",
     CONTAINERS},
    /* The services validate the expiry and the pattern; a stored value never prevents a start. */
    {"snapshots.expiry", &any_string, NULL, KEY_LIVE, "How long snapshots are kept: `2w`, `1d 12H`."},
    {"snapshots.expiry.manual", &any_string, NULL, KEY_LIVE,
     "How long snapshots are kept that no schedule has created. Default: `snapshots.expiry`."},
    {"snapshots.pattern", &any_string, "snap%d", KEY_LIVE, "Pattern for snapshot names."},
    {"snapshots.schedule", &snapshot_schedule, NULL, KEY_LIVE,
     "When to create snapshots: aliases such as `@daily` and `@startup`, or five-field cron expressions."},
    {"snapshots.schedule.disk_volumes", &disk_volumes, NULL, KEY_LIVE,
     "Volumes in scheduled snapshots. By default, they have the instance's own custom volumes. `all-exclusive` adds "
     "read-only and per-member ones, and `root` leaves all out."},
    {"snapshots.schedule.stopped", &boolean, "false", KEY_LIVE,
     "Create scheduled snapshots also while the instance is stopped."},
    {"user.meta-data", &any_lines, NULL, KEY_LIVE, "Additional metadata for cloud-init.", .secrecy = KEY_PRIVATE},
    {"user.network-config", &any_lines, NULL, KEY_LIVE, "Older name of `cloud-init.network-config`.",
     .secrecy = KEY_PRIVATE},
    {"user.user-data", &any_lines, NULL, KEY_LIVE, "Older name of `cloud-init.user-data`.", .secrecy = KEY_PRIVATE},
    {"user.vendor-data", &any_lines, NULL, KEY_LIVE, "Older name of `cloud-init.vendor-data`.", .secrecy = KEY_PRIVATE},
    USER_KEYS,
    {MACHINE_DRIVE_IDS_KEY, &drive_id_scheme, "hashed", KEY_NEXT_START,
     "How the IDs of drives are derived from the names of their devices: `whole` (set for new machines), `hashed`, "
     "`lxd`, `lxd-short`, `incus` or `incus-short`.",
     MACHINES, .instance_only = true},
    {MACHINE_SMBIOS_UUID_KEY, &smbios_uuid, NULL, KEY_NEXT_START,
     "UUID in the system information of SMBIOS. A copy does not inherit it. Default: `volatile.uuid`.", MACHINES,
     .instance_only = true},
    {"volatile.*", &any_string, NULL, KEY_NEXT_START, "Internal state that covey maintains.", .instance_only = true},
    {"volumes.follow", &boolean, "true", KEY_LIVE,
     "The custom volumes that only this instance attaches are part of it, and move and are replicated with it. With "
     "`false`, it uses the volume of that name on each member, and its snapshots, copies and exports leave them out."},
};
const struct key_table instance_keys = {KEY_ROWS(rows), .variants = INSTANCE_TYPE_NAMES};

#define KERNEL_LIMITS                                                                                                  \
    "as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack"

/* The wildcard part of some keys is written to liblxc's configuration, so it is restricted. */
static bool wildcard_valid(const char *key)
{
    if (str_prefix(key, "limits.kernel."))
        return words_contain(KERNEL_LIMITS, key + strlen("limits.kernel."));
    if (str_prefix(key, "linux.sysctl."))
        for (const char *c = key; *c; c++)
            if (!isalnum((unsigned char)*c) && !strchr("._-/", *c))
                return false;
    return !str_prefix(key, "environment.") || (str_plain(key) && !strchr(key, '='));
}

static int check_setting(const char *name, const char *value, bool profile, struct error *err)
{
    const struct config_key *key = NULL;
    const enum key_verdict verdict = key_validate(&instance_keys, NULL, name, value, &key, err);
    if (verdict == KEY_UNKNOWN || (profile && key->instance_only) || !wildcard_valid(name)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Unknown configuration key: %.255s", name);
        if (verdict == KEY_UNKNOWN)
            return key_hint_name(&instance_keys, NULL, name, err);
        if (profile && key->instance_only)
            return error_hint(err, "only an instance can have this key");
        return str_prefix(name, "limits.kernel.") ? error_hint_choices(err, KERNEL_LIMITS) : (int)err->code;
    }
    if (verdict == KEY_BREAKS_RULE) {
        error_set(err, STATUS_INVALID_ARGUMENT, "%s \"%.200s\"", key->type->rule, value);
        key_hint_value(&instance_keys, key, value, err);
    }
    return verdict == KEY_VALID ? STATUS_OK : error_prefix(err, "Invalid config: %s", name);
}

int instance_key_check(const char *name, const char *value, bool profile, struct error *err)
{
    return check_setting(name, value, profile, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", name);
}
