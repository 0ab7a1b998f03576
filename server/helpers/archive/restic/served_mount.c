/* See served_mount.h. */
#include "served_mount.h"

#include "proto/core/cleanup.h"
#include <fcntl.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdio.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/wait.h>

enum { NUMBER_SIZE = 32 };

static int open_device(struct error *err)
{
    const int device = open("/dev/fuse", O_RDWR | O_CLOEXEC);
    if (device < 0) {
        error_set(err, STATUS_FAILED_PRECONDITION, "This member cannot open /dev/fuse");
    }
    return device;
}

/* Permissions are not checked, because only the sandbox that has the mount reaches it. */
static int create_mount(int device, bool is_file, struct error *err)
{
    char number[NUMBER_SIZE];
    snprintf(number, sizeof number, "%d", device);
    const char *const options[][2] = {
        {"fd", number}, {"rootmode", is_file ? "100000" : "40000"}, {"user_id", "0"}, {"group_id", "0"}};
    AUTO(close_descriptor) int context = fsopen("fuse", FSOPEN_CLOEXEC);
    bool configured = context >= 0 && fsconfig(context, FSCONFIG_SET_FLAG, "allow_other", NULL, 0) == 0;
    for (size_t i = 0; i < countof(options) && configured; i++) {
        configured = fsconfig(context, FSCONFIG_SET_STRING, options[i][0], options[i][1], 0) == 0;
    }
    const int tree = configured && fsconfig(context, FSCONFIG_CMD_CREATE, NULL, NULL, 0) == 0
                         ? fsmount(context, FSMOUNT_CLOEXEC, MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOEXEC)
                         : -1;
    if (tree < 0) {
        error_errno(err, errno, "Failed to mount a FUSE file system");
    }
    return tree;
}

int served_mount__check(struct error *err)
{
    AUTO(close_descriptor) int device = open_device(err);
    AUTO(close_descriptor) int tree = device >= 0 ? create_mount(device, false, err) : -1;
    return tree >= 0 ? STATUS_OK : (int)err->code;
}

static bool serve(const struct served_files *files, int device)
{
    char *words[] = {"covey-archive", NULL}, path[NUMBER_SIZE];
    struct fuse_args arguments = FUSE_ARGS_INIT(1, words);
    snprintf(path, sizeof path, "/dev/fd/%d", device); /* libfuse's name for a mount that exists */
    struct fuse_session *session =
        fuse_session_new(&arguments, files->operations, sizeof *files->operations, files->ud);
    return session != NULL && fuse_session_mount(session, path) == 0 && fuse_session_loop_mt(session, 0) == 0;
}

/* Only the server keeps the device, so that its death fails all requests instead of blocking them. */
int served_mount__start(const struct served_files *files, struct served_mount *out, struct error *err)
{
    const pid_t parent = getpid();
    AUTO(close_descriptor) int device = open_device(err);
    *out = (struct served_mount){.tree = device >= 0 ? create_mount(device, files->is_file, err) : -1};
    if (out->tree < 0) {
        return (int)err->code;
    }
    const pid_t pid = fork();
    if (pid == 0) {
        close(out->tree);
        _exit(prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == parent && serve(files, device) ? 0 : 1);
    }
    if (pid < 0) {
        return error_errno(err, errno, "Failed to fork");
    }
    out->server = pid;
    return STATUS_OK;
}

void served_mount__stop(struct served_mount *mount)
{
    if (mount->server > 0) {
        kill(mount->server, SIGKILL);
        while (waitpid(mount->server, NULL, 0) < 0 && errno == EINTR) {
        }
    }
    close_descriptor(&mount->tree);
    *mount = (struct served_mount){.tree = -1};
}
