/* The sizes of the volumes that covey has created in an NFS export. Only a child process reads the export, so a server
 * that hangs holds this thread until the time limit or the daemon's stop, and no longer. Any thread. */
#include "sizes.h"

#include "layout.h"
#include "proto/core/cleanup.h"
#include "proto/core/process.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/tools.h"
#include "share.h"

#include <string.h>

enum {
    KIND_CUSTOM = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM,
    KIND_SNAPSHOT = COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT,
    MEASURE_MS = 5 * 60 * 1000,
    OUTPUT_BYTES_MAX = 16 << 20,
};

static thread_local const struct host *measuring_host;

static bool host_runs(int64_t started_ms)
{
    return !measuring_host->stopping;
}

/* Each line has the bytes, a tab, and the path of a volume's link. */
static void report_lines(char *lines, const char *snapshots, const struct size_receiver *receiver)
{
    for (char *line = strsep(&lines, "\n"); lines != NULL; line = strsep(&lines, "\n")) {
        const char *number = strsep(&line, "\t"), *slash = line != NULL ? strrchr(line, '/') : NULL;
        int64_t bytes = -1;
        if (slash != NULL && parse_i64(number, 0, INT64_MAX, &bytes) == 0) {
            receiver->take(receiver->ud, str_prefix(line, snapshots) ? KIND_SNAPSHOT : KIND_CUSTOM, slash + 1, bytes,
                           false);
        }
    }
}

int nfs__volume_sizes(const struct pool *pool, const struct size_receiver *receiver, struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C", NULL};
    AUTO(share__close) struct share fs;
    AUTO(process_result_free) struct process_result result = {0};
    if (share__from_directory(pool->folder, &fs, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!share__is_mounted(fs.mount)) {
        return error_set(err, STATUS_UNAVAILABLE, "The export is not mounted");
    }
    const char *custom = share__path(&fs, volumes__folder(KIND_CUSTOM), NULL);
    const char *snapshots = share__path(&fs, volumes__folder(KIND_SNAPSHOT), NULL);
    const char *const argv[] = {"find",  custom, snapshots, "-maxdepth", "1", "-type", "l",
                                "-exec", "du",   "-sxDB1",  "{}",        "+", NULL};
    const struct process_limit limit = {.timeout_ms = MEASURE_MS, .may_continue = host_runs};
    measuring_host = pool->host;
    const int status = process_run_limited(argv, env, NULL, OUTPUT_BYTES_MAX, limit, &result, err);
    if (result.err.len > 0) { /* a sum would lack the files that could not be read */
        return error_set(err, STATUS_UNAVAILABLE, "Failed to measure the volumes: %.300s", result.err.data);
    }
    report_lines(result.out.data, snapshots, receiver); /* after the time limit, those that were finished */
    return status;
}
