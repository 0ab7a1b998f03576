/* Sets of samples of running instances, by metric family. The caller owns a set; nothing is shared between threads. */
#ifndef COVEY_SERVER_MODEL_METRICS_H
#define COVEY_SERVER_MODEL_METRICS_H

#include "proto/core/core.h"

enum family { /* in output order */
              CPU_SECONDS,
              DISK_READ_BYTES,
              DISK_READS,
              DISK_WRITTEN_BYTES,
              DISK_WRITES,
              FILESYSTEM_AVAIL,
              FILESYSTEM_FREE,
              FILESYSTEM_SIZE,
              MEMORY_ACTIVE_ANON,
              MEMORY_ACTIVE_FILE,
              MEMORY_ACTIVE,
              MEMORY_CACHED,
              MEMORY_DIRTY,
              MEMORY_INACTIVE_ANON,
              MEMORY_INACTIVE_FILE,
              MEMORY_INACTIVE,
              MEMORY_MAPPED,
              MEMORY_AVAILABLE,
              MEMORY_FREE,
              MEMORY_TOTAL,
              MEMORY_RSS,
              MEMORY_SHMEM,
              MEMORY_SWAP,
              MEMORY_UNEVICTABLE,
              MEMORY_WRITEBACK,
              NETWORK_RECEIVE_BYTES,
              NETWORK_RECEIVE_DROP,
              NETWORK_RECEIVE_ERRORS,
              NETWORK_RECEIVE_PACKETS,
              NETWORK_TRANSMIT_BYTES,
              NETWORK_TRANSMIT_DROP,
              NETWORK_TRANSMIT_ERRORS,
              NETWORK_TRANSMIT_PACKETS,
              PROCESSES,
              FAMILIES
};

#define METRICS_END "# EOF\n" /* the last line that metrics_write() writes */

struct metrics { /* zero-initialise */
    struct buf samples[FAMILIES];
    /* Optional: receives each sample instead, without the owner's labels. CPU time is in nanoseconds. */
    void (*take)(void *ud, enum family family, const char *const *labels, uint64_t value);
    void *ud;
};
struct metrics_owner { /* the instance that the samples describe */
    const char *project, *name, *type;
};

/* `labels` alternates names and values and ends with NULL. The owner's labels are added. A sample is left out if a
 * value is not UTF-8, such as the name that a container gave to an interface, because that would invalidate the whole
 * text. */
void metrics_add(struct metrics *metrics, const struct metrics_owner *owner, enum family family,
                 const char *const *labels, uint64_t value);
/* Adds a CPU time sample, converting nanoseconds to seconds. */
void metrics_add_time(struct metrics *metrics, const struct metrics_owner *owner, const char *const *labels,
                      uint64_t ns);
/* Writes the samples of all sets, omitting empty families. Metric names begin with `prefix`. */
void metrics_write(const struct metrics *const *sets, size_t count, const char *prefix, struct buf *out);
/* Writes name="value", escaped, and then `after`. */
void metrics_add_label(struct buf *out, const char *name, const char *value, const char *after);
/* Writes a Markdown table row for each family. */
void metrics_describe(struct buf *out);
void metrics_free(struct metrics *metrics);

#endif
