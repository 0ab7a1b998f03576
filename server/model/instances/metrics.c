/* The table of metric families and the Prometheus text format; see metrics.h. */
#include "metrics.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <string.h>

static const struct {
    const char *name;
    bool counts; /* a counter rather than a gauge */
    const char *help;
} families[FAMILIES] = {
    [CPU_SECONDS] = {"cpu_seconds_total", true, "CPU time used, in seconds."},
    [DISK_READ_BYTES] = {"disk_read_bytes_total", true, "Bytes read from the disk."},
    [DISK_READS] = {"disk_reads_completed_total", true, "Completed read requests."},
    [DISK_WRITTEN_BYTES] = {"disk_written_bytes_total", true, "Bytes written to the disk."},
    [DISK_WRITES] = {"disk_writes_completed_total", true, "Completed write requests."},
    [FILESYSTEM_AVAIL] = {"filesystem_avail_bytes", false, "Bytes available to unprivileged users."},
    [FILESYSTEM_FREE] = {"filesystem_free_bytes", false, "Free bytes, including reserved ones."},
    [FILESYSTEM_SIZE] = {"filesystem_size_bytes", false, "File system size in bytes."},
    [MEMORY_ACTIVE_ANON] = {"memory_Active_anon_bytes", false, "Anonymous memory on the active LRU list."},
    [MEMORY_ACTIVE_FILE] = {"memory_Active_file_bytes", false, "File-backed memory on the active LRU list."},
    [MEMORY_ACTIVE] = {"memory_Active_bytes", false, "Memory on the active LRU lists."},
    [MEMORY_CACHED] = {"memory_Cached_bytes", false, "Page cache."},
    [MEMORY_DIRTY] = {"memory_Dirty_bytes", false, "Memory waiting to be written to disk."},
    [MEMORY_INACTIVE_ANON] = {"memory_Inactive_anon_bytes", false, "Anonymous memory on the inactive LRU list."},
    [MEMORY_INACTIVE_FILE] = {"memory_Inactive_file_bytes", false, "File-backed memory on the inactive LRU list."},
    [MEMORY_INACTIVE] = {"memory_Inactive_bytes", false, "Memory on the inactive LRU lists."},
    [MEMORY_MAPPED] = {"memory_Mapped_bytes", false, "Memory-mapped files."},
    [MEMORY_AVAILABLE] = {"memory_MemAvailable_bytes", false, "Memory available without swapping."},
    [MEMORY_FREE] = {"memory_MemFree_bytes", false, "Unused memory."},
    [MEMORY_TOTAL] = {"memory_MemTotal_bytes", false, "The memory limit, or the host's memory."},
    [MEMORY_RSS] = {"memory_RSS_bytes", false, "Resident anonymous memory."},
    [MEMORY_SHMEM] = {"memory_Shmem_bytes", false, "Shared memory, including tmpfs."},
    [MEMORY_SWAP] = {"memory_Swap_bytes", false, "Swap space in use."},
    [MEMORY_UNEVICTABLE] = {"memory_Unevictable_bytes", false, "Memory that cannot be reclaimed."},
    [MEMORY_WRITEBACK] = {"memory_Writeback_bytes", false, "Memory being written to disk."},
    [NETWORK_RECEIVE_BYTES] = {"network_receive_bytes_total", true, "Bytes received."},
    [NETWORK_RECEIVE_DROP] = {"network_receive_drop_total", true, "Received packets that were dropped."},
    [NETWORK_RECEIVE_ERRORS] = {"network_receive_errs_total", true, "Received packets with errors."},
    [NETWORK_RECEIVE_PACKETS] = {"network_receive_packets_total", true, "Packets received."},
    [NETWORK_TRANSMIT_BYTES] = {"network_transmit_bytes_total", true, "Bytes sent."},
    [NETWORK_TRANSMIT_DROP] = {"network_transmit_drop_total", true, "Outgoing packets that were dropped."},
    [NETWORK_TRANSMIT_ERRORS] = {"network_transmit_errs_total", true, "Outgoing packets with errors."},
    [NETWORK_TRANSMIT_PACKETS] = {"network_transmit_packets_total", true, "Packets sent."},
    [PROCESSES] = {"procs_total", false, "Number of processes and threads."},
};

void metrics_add_label(struct buf *out, const char *name, const char *value, const char *after)
{
    buf_printf(out, "%s=\"", name);
    for (const char *c = value; *c != '\0'; c++) {
        if (*c == '\n') {
            buf_puts(out, "\\n");
            continue;
        }
        if (*c == '\\' || *c == '"') {
            buf_puts(out, "\\");
        }
        buf_add(out, c, 1);
    }
    buf_printf(out, "\"%s", after);
}

/* Starts a sample line. The family's name is prepended on output. */
static struct buf *begin_sample(struct metrics *metrics, const struct metrics_owner *owner, enum family family,
                                const char *const *labels)
{
    struct buf *out = &metrics->samples[family];
    buf_puts(out, "{");
    for (; labels != NULL && labels[0] != NULL; labels += 2) {
        metrics_add_label(out, labels[0], labels[1], ",");
    }
    metrics_add_label(out, "name", owner->name, ",");
    metrics_add_label(out, "project", owner->project, ",");
    metrics_add_label(out, "type", owner->type, "} ");
    return out;
}

void metrics_add(struct metrics *metrics, const struct metrics_owner *owner, enum family family,
                 const char *const *labels, uint64_t value)
{
    if (metrics->take != NULL) {
        metrics->take(metrics->ud, family, labels, value);
        return;
    }
    for (const char *const *label = labels; label != NULL && label[0] != NULL; label += 2) {
        if (!utf8_valid(label[1], strlen(label[1]))) {
            return;
        }
    }
    buf_printf(begin_sample(metrics, owner, family, labels), "%" PRIu64 "\n", value);
}

void metrics_add_time(struct metrics *metrics, const struct metrics_owner *owner, const char *const *labels,
                      uint64_t ns)
{
    if (metrics->take != NULL) {
        metrics->take(metrics->ud, CPU_SECONDS, labels, ns);
        return;
    }
    buf_printf(begin_sample(metrics, owner, CPU_SECONDS, labels), "%" PRIu64 ".%09" PRIu64 "\n", ns / NS_PER_S,
               ns % NS_PER_S);
}

static void write_samples(const struct buf *samples, const char *prefix, const char *name, struct buf *out)
{
    const char *line = samples->data, *end = line != NULL ? line + samples->len : NULL;
    while (line != end) {
        const char *next = (const char *)memchr(line, '\n', (size_t)(end - line)) + 1;
        buf_puts(out, prefix);
        buf_puts(out, name);
        buf_add(out, line, (size_t)(next - line));
        line = next;
    }
}

void metrics_write(const struct metrics *const *sets, size_t count, const char *prefix, struct buf *out)
{
    for (size_t family = 0; family < FAMILIES; family++) {
        const char *name = families[family].name;
        bool any = false;
        for (size_t i = 0; i < count; i++) {
            const struct buf *samples = &sets[i]->samples[family];
            if (samples->len > 0 && !any) {
                buf_printf(out, "# HELP %s%s %s\n# TYPE %s%s %s\n", prefix, name, families[family].help, prefix, name,
                           families[family].counts ? "counter" : "gauge");
                any = true;
            }
            write_samples(samples, prefix, name, out);
        }
    }
    buf_puts(out, METRICS_END);
}

void metrics_describe(struct buf *out)
{
    for (size_t i = 0; i < FAMILIES; i++) {
        buf_printf(out, "| `lxd_%s` | %s | %s |\n", families[i].name, families[i].counts ? "counter" : "gauge",
                   families[i].help);
    }
}

void metrics_free(struct metrics *metrics)
{
    for (size_t i = 0; i < FAMILIES; i++) {
        buf_free(&metrics->samples[i]);
    }
}
