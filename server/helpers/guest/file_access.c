/* The service `file`: runs the file commands of covey-instance on the guest's own root directory. This file replaces
 * the three functions with which those commands confine themselves and report progress. */
#include "agent.h"
#include "proto/core/file_name.h"
#include "server/helpers/instance/files/file_work.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum { PROGRESS_MS = 1000 };

static int control = -1;

int helper__enter_root(const struct confined *in, struct error *err)
{
    return STATUS_OK;
}

/* No path can lead out of the real root. openat2() would also exclude guests with kernels before Linux 5.6. */
int helper__open_within(int folder, const char *path, int flags, int mode, uint64_t resolve)
{
    return openat(folder, path, flags | O_CLOEXEC, mode);
}

void file__report_progress(void)
{
    static int64_t reported_ms;
    if (time_mono_ms() - reported_ms >= PROGRESS_MS) {
        reported_ms = time_mono_ms();
        (void)lines_send(control, json_pack("{s:b}", "progress", true), AGENT_NO_TIMEOUT); /* the data fails as well */
    }
}

int file_access__serve(const struct agent_call *call, json_t *answer, struct error *err)
{
    control = call->control->fd;
    const int root = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (root < 0 || chdir("/proc/self/fd") < 0) {
        return error_errno(err, errno, "Failed to open the guest's root directory and /proc");
    }
    char *path = file_name_from_text(helper__text(call->request, "path"));
    struct file_work work = {.in = call->request,
                             .path = path,
                             .root = {.uid = -1, .gid = -1, .folder = root},
                             .owns_disks = true,
                             .stream = call->streams[FILE_STREAM_DATA],
                             .aside = call->streams[FILE_STREAM_ASIDE]};
    const int status = file__run(&work, err);
    free(path);
    json_object_set_new(answer, "ok", json_true());
    return status;
}
