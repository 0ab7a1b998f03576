/* Measures one running container from its cgroups (v1 or v2) and /proc: the runtime's operation `metrics`. */
#include "container.h"

#include "lxc_runtime.h"
#include "proto/core/time_units.h"
#include "server/agent/system/counters.h"
#include "server/agent/system/mounts.h"
#include "server/helpers/common/own_groups.h"
#include "server/model/instances/metrics.h"
#include "server/model/keys/key_table.h"
#include <inttypes.h>
#include <limits.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statfs.h>
#include <unistd.h>

enum { FILE_MAX = 1 << 20, KIB = 1024 };

struct target {
    const struct metrics_owner *owner;
    const InstanceStatus *instance;
    struct metrics *out;
};

/* Returns false if the instance has stopped or the host lacks the file. */
static bool read_text(const char *directory, const char *name, struct buf *text)
{
    char *path = xasprintf("%s/%s", directory, name);
    buf_free(text);
    bool there = file_read(path, FILE_MAX, text, ERROR_IGNORED) == STATUS_OK && text->data != NULL;
    free(path);
    return there;
}

static uint64_t read_number(const char *directory, const char *name, const char *word)
{
    struct buf text = {0};
    uint64_t number = read_text(directory, name, &text) ? host_number_after(text.data, word) : 0;
    buf_free(&text);
    return number;
}

static void add_sample(const struct target *to, enum family family, uint64_t value)
{
    metrics_add(to->out, to->owner, family, NULL, value);
}

/* ---- CPU ---- */

static void add_cpu(const struct target *to, const char *cpu, const char *mode, uint64_t ns)
{
    const char *const labels[] = {"cpu", cpu, "mode", mode, NULL};
    metrics_add_time(to->out, to->owner, labels, ns);
}

static void measure_cpu(const struct target *to)
{
    struct buf text = {0};
    bool v2 = false;
    char *group = own_groups__directory(to->instance->pid, "cpuacct", &v2), *next = NULL;
    if (group != NULL && v2 && read_text(group, "cpu.stat", &text)) { /* cgroup v2 has no per-CPU counters */
        add_cpu(to, "0", "system", host_number_after(text.data, "system_usec ") * NS_PER_US);
        add_cpu(to, "0", "user", host_number_after(text.data, "user_usec ") * NS_PER_US);
    } else if (group != NULL && !v2 && read_text(group, "cpuacct.usage_all", &text)) {
        for (char *line = strtok_r(text.data, "\n", &next); line != NULL; line = strtok_r(NULL, "\n", &next)) {
            char cpu[16];
            uint64_t user = 0, system = 0;
            if (sscanf(line, "%15[0-9] %" SCNu64 " %" SCNu64, cpu, &user, &system) == 3) { /* skips the heading */
                add_cpu(to, cpu, "system", system);
                add_cpu(to, cpu, "user", user);
            }
        }
    }
    buf_free(&text);
    free(group);
}

/* ---- memory ---- */

static const struct {
    enum family family;
    const char *v1, *v2;
} memory_words[] = {
    {MEMORY_ACTIVE_ANON, "total_active_anon ", "active_anon "},
    {MEMORY_ACTIVE_FILE, "total_active_file ", "active_file "},
    {MEMORY_CACHED, "total_cache ", "file "},
    {MEMORY_DIRTY, "total_dirty ", "file_dirty "},
    {MEMORY_INACTIVE_ANON, "total_inactive_anon ", "inactive_anon "},
    {MEMORY_INACTIVE_FILE, "total_inactive_file ", "inactive_file "},
    {MEMORY_MAPPED, "total_mapped_file ", "file_mapped "},
    {MEMORY_RSS, "total_rss ", "anon "},
    {MEMORY_SHMEM, "total_shmem ", "shmem "},
    {MEMORY_UNEVICTABLE, "total_unevictable ", "unevictable "},
    {MEMORY_WRITEBACK, "total_writeback ", "file_writeback "},
};

/* Returns the lowest limit of the cgroup and its ancestors. */
static uint64_t memory_limit(const char *group, bool v2, const char *stat)
{
    uint64_t limit = read_number("/proc", "meminfo", "MemTotal:") * KIB;
    uint64_t own = v2 ? 0 : host_number_after(stat, "hierarchical_memory_limit ");
    char *directory = xstrdup(group);
    for (char *slash; v2 && (slash = strrchr(directory, '/')) != NULL && slash != directory; *slash = '\0') {
        uint64_t here = read_number(directory, "memory.max", NULL); /* "max" parses as 0 */
        own = here != 0 && (own == 0 || here < own) ? here : own;
    }
    free(directory);
    return own != 0 && own < limit ? own : limit;
}

static uint64_t less(uint64_t from, uint64_t what)
{
    return from > what ? from - what : 0;
}

static void measure_memory(const struct target *to)
{
    struct buf text = {0};
    uint64_t found[FAMILIES] = {0};
    bool v2 = false;
    char *group = own_groups__directory(to->instance->pid, "memory", &v2);
    if (group != NULL && read_text(group, "memory.stat", &text)) {
        for (size_t i = 0; i < countof(memory_words); i++) {
            enum family family = memory_words[i].family;
            found[family] = host_number_after(text.data, v2 ? memory_words[i].v2 : memory_words[i].v1);
            add_sample(to, family, found[family]);
        }
        uint64_t total = memory_limit(group, v2, text.data);
        uint64_t unused = less(total, read_number(group, v2 ? "memory.current" : "memory.usage_in_bytes", NULL));
        uint64_t available = unused + found[MEMORY_CACHED];
        add_sample(to, MEMORY_ACTIVE, found[MEMORY_ACTIVE_ANON] + found[MEMORY_ACTIVE_FILE]);
        add_sample(to, MEMORY_INACTIVE, found[MEMORY_INACTIVE_ANON] + found[MEMORY_INACTIVE_FILE]);
        add_sample(to, MEMORY_TOTAL, total);
        add_sample(to, MEMORY_FREE, unused);
        add_sample(to, MEMORY_AVAILABLE, available < total ? available : total);
        add_sample(to, MEMORY_SWAP,
                   v2 ? read_number(group, "memory.swap.current", NULL) : host_number_after(text.data, "total_swap "));
    }
    buf_free(&text);
    free(group);
}

/* ---- disks ---- */

/* Turns "254:0" into "vda", or keeps the number if the disk is gone. */
static void disk_name(const char *number, char out[64])
{
    char path[64], target[PATH_MAX];
    snprintf(path, sizeof path, "/sys/dev/block/%.32s", number);
    ssize_t len = readlink(path, target, sizeof target - 1);
    target[len > 0 ? len : 0] = '\0';
    const char *slash = strrchr(target, '/');
    snprintf(out, 64, "%.63s", slash != NULL ? slash + 1 : number);
}

static void add_disk(const struct target *to, enum family family, const char *number, uint64_t value)
{
    char name[64];
    disk_name(number, name);
    const char *const labels[] = {"device", name, NULL};
    metrics_add(to->out, to->owner, family, labels, value);
}

/* Lines "254:0 Read 4096". */
static void measure_disks_v1(const struct target *to, const char *group, const char *file, enum family reads,
                             enum family writes)
{
    struct buf text = {0};
    char *next = NULL;
    read_text(group, file, &text);
    for (char *line = text.data != NULL ? strtok_r(text.data, "\n", &next) : NULL; line != NULL;
         line = strtok_r(NULL, "\n", &next)) {
        char number[33], what[9];
        uint64_t value = 0;
        if (sscanf(line, "%32[0-9:] %8s %" SCNu64, number, what, &value) == 3 &&
            (strcmp(what, "Read") == 0 || strcmp(what, "Write") == 0)) {
            add_disk(to, strcmp(what, "Read") == 0 ? reads : writes, number, value);
        }
    }
    buf_free(&text);
}

/* Lines "254:0 rbytes=4096 wbytes=0 rios=1 wios=0 dbytes=0 dios=0". */
static void measure_disks_v2(const struct target *to, const char *group)
{
    struct buf text = {0};
    char *next = NULL;
    read_text(group, "io.stat", &text);
    for (char *line = text.data != NULL ? strtok_r(text.data, "\n", &next) : NULL; line != NULL;
         line = strtok_r(NULL, "\n", &next)) {
        char number[33];
        uint64_t read = 0, written = 0, reads = 0, writes = 0;
        if (sscanf(line, "%32[0-9:] rbytes=%" SCNu64 " wbytes=%" SCNu64 " rios=%" SCNu64 " wios=%" SCNu64, number,
                   &read, &written, &reads, &writes) == 5) {
            add_disk(to, DISK_READ_BYTES, number, read);
            add_disk(to, DISK_WRITTEN_BYTES, number, written);
            add_disk(to, DISK_READS, number, reads);
            add_disk(to, DISK_WRITES, number, writes);
        }
    }
    buf_free(&text);
}

static void measure_disks(const struct target *to)
{
    bool v2 = false;
    char *group = own_groups__directory(to->instance->pid, "blkio", &v2);
    if (group != NULL && v2) {
        measure_disks_v2(to, group);
    } else if (group != NULL) {
        measure_disks_v1(to, group, "blkio.throttle.io_service_bytes_recursive", DISK_READ_BYTES, DISK_WRITTEN_BYTES);
        measure_disks_v1(to, group, "blkio.throttle.io_serviced_recursive", DISK_READS, DISK_WRITES);
    }
    free(group);
}

/* ---- file systems ---- */

/* Follows the path only up to such a mount, because any look into it waits for the server. */
static bool is_on_nfs(const struct mounts *mounts, const char *path)
{
    char part[PATH_MAX], real[PATH_MAX];
    for (const char *end = path; *end != '\0';) {
        end += 1 + strcspn(end + 1, "/");
        snprintf(part, sizeof part, "%.*s", (int)(end - path), path);
        const struct mount *mount = realpath(part, real) != NULL ? mounts_find(mounts, real) : NULL;
        if (mount != NULL && words_contain("nfs nfs4", mount->type)) {
            return true;
        }
    }
    return false;
}

static void measure_file_system(const struct target *to, const struct mounts *mounts,
                                const struct container_file_system *one)
{
    char directory[PATH_MAX];
    struct statfs size;
    if (one->source != NULL && is_on_nfs(mounts, one->directory)) {
        return;
    }
    const struct mount *mount = realpath(one->directory, directory) != NULL ? mounts_find(mounts, directory) : NULL;
    if (mount == NULL || statfs(directory, &size) != 0) {
        return;
    }
    /* As in LXD, a disk that is only a part of a file system has the name of its source. */
    const char *device = one->source == NULL || str_eq(mount->directory, directory) ? mount->source : one->source;
    const char *const labels[] = {"device", device, "fstype", mount->type, "mountpoint", one->path, NULL};
    uint64_t block = (uint64_t)size.f_bsize;
    metrics_add(to->out, to->owner, FILESYSTEM_AVAIL, labels, size.f_bavail * block);
    metrics_add(to->out, to->owner, FILESYSTEM_FREE, labels, size.f_bfree * block);
    metrics_add(to->out, to->owner, FILESYSTEM_SIZE, labels, size.f_blocks * block);
}

/* ---- interfaces, processes ---- */

/* /proc/PID/net/dev shows the process's network namespace. Its lines are "eth0: bytes packets errs drop fifo frame
 * compressed multicast bytes …". */
static void measure_network(const struct target *to)
{
    static const enum family received[] = {NETWORK_RECEIVE_BYTES, NETWORK_RECEIVE_PACKETS, NETWORK_RECEIVE_ERRORS,
                                           NETWORK_RECEIVE_DROP};
    static const enum family sent[] = {NETWORK_TRANSMIT_BYTES, NETWORK_TRANSMIT_PACKETS, NETWORK_TRANSMIT_ERRORS,
                                       NETWORK_TRANSMIT_DROP};
    enum { COLUMNS = 12, SENT = 8, TOLD = 4 };
    struct buf text = {0};
    char directory[48], *next = NULL;
    snprintf(directory, sizeof directory, "/proc/%" PRId64 "/net", to->instance->init_pid);
    read_text(directory, "dev", &text);
    for (char *line = text.data != NULL ? strtok_r(text.data, "\n", &next) : NULL; line != NULL;
         line = strtok_r(NULL, "\n", &next)) {
        char *colon = strrchr(line, ':'); /* heading lines have no colon */
        if (colon == NULL) {
            continue;
        }
        *colon = '\0';
        uint64_t columns[COLUMNS];
        char *at = colon + 1;
        for (size_t i = 0; i < COLUMNS; i++) {
            columns[i] = strtoull(at, &at, 10);
        }
        const char *const labels[] = {"device", line + strspn(line, " "), NULL};
        for (size_t i = 0; i < TOLD; i++) {
            metrics_add(to->out, to->owner, received[i], labels, columns[i]);
            metrics_add(to->out, to->owner, sent[i], labels, columns[SENT + i]);
        }
    }
    buf_free(&text);
}

static void measure_processes(const struct target *to)
{
    bool v2 = false;
    char *group = own_groups__directory(to->instance->pid, "pids", &v2);
    if (group != NULL) {
        add_sample(to, PROCESSES, read_number(group, "pids.current", NULL));
    }
    free(group);
}

void container__metrics(struct host *host, const InstanceStatus *instance, const struct mounts *mounts,
                        struct arena *arena, struct metrics *out)
{
    const struct metrics_owner owner = {instance->project, instance->name, runtime_lxc.type};
    const struct target to = {&owner, instance, out};
    struct container_file_system *systems = NULL;
    size_t count = 0;
    measure_cpu(&to);
    measure_memory(&to);
    measure_disks(&to);
    container__file_systems(host, instance->project, instance->name, arena, &systems, &count);
    for (size_t i = 0; i < count; i++) {
        measure_file_system(&to, mounts, &systems[i]);
    }
    measure_network(&to);
    measure_processes(&to);
}
