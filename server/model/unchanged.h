/* The one rule for taking a file as unchanged without reading it (docs/design/unchanged.md). A reader takes a baseline,
 * flushes the file system, and only then captures or reads the files. A later reader may skip a file if
 *
 *   - its own baseline continues the earlier one,
 *   - the file was settled at the earlier baseline, and
 *   - the file still has the same inode, size and change time.
 *
 * Any thread. The functions that take a path or a descriptor ask the kernel, but read no contents. */
#ifndef COVEY_SERVER_MODEL_UNCHANGED_H
#define COVEY_SERVER_MODEL_UNCHANGED_H

#include <stdint.h>
#include <time.h>

enum {
    UNCHANGED_SETTLE_S = 2, /* covers change times in whole seconds, writes in progress, and unnoticed clock steps */
    UNCHANGED_TURNS = 30,   /* a reader that keeps skipping a file reads it once in this many runs */
    UNCHANGED_TEXT_SIZE = 40,
};

/* Stored in manifests. A zeroed baseline proves nothing. */
struct unchanged_baseline {
    /* Differs after a boot, a step of the clock, another mount, and for a directory that has replaced this one. */
    uint64_t epoch;
    int64_t taken_ns; /* 0 if the file system's change times do not reveal every write */
};

/* Returns the earliest change time that the kernel can give to a write from now on. */
int64_t unchanged_now_ns(void);
/* For the files in `directory`. `now_ns` is a result of unchanged_now_ns() from before the flush. */
struct unchanged_baseline unchanged_baseline_of(const char *directory, int64_t now_ns);
/* The same for the files of a volume, which are in its `rootfs`, and with the current time. */
struct unchanged_baseline unchanged_baseline_of_volume(const char *volume);
/* Whether the change times on this file's file system reveal every write. For a file that is a mount of its own. */
bool unchanged_trusts_file(int fd);

/* Whether times from the earlier baseline can be compared with those of the later one. */
bool unchanged_continues(struct unchanged_baseline earlier, struct unchanged_baseline later);
/* Whether every write after the baseline gives the file another change time than `changed`. */
bool unchanged_is_settled(struct unchanged_baseline baseline, struct timespec changed);
/* Whether the file's last write began before the baseline. Unless the file is settled, that write may still go on. */
bool unchanged_predates(struct unchanged_baseline baseline, struct timespec changed);
/* Whether the file with this path must be read in a reader's run number `run`, even if it could be skipped. */
bool unchanged_is_due(const char *path, uint64_t run);

int64_t unchanged_time_ns(struct timespec time);
void unchanged_format(struct unchanged_baseline baseline, char out[UNCHANGED_TEXT_SIZE]);
/* Any other text gives a zeroed baseline. */
struct unchanged_baseline unchanged_parse(const char *text);

#endif
