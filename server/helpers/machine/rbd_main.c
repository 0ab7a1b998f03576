/* covey-rbd: shows a raw RBD image as the disk file of its volume (raw_image.h). Like the mount of the volume, its
 * server outlives the daemon. It exits when the file is unmounted. */
#include "raw_image.h"
#include "rbd_file.h"
#include "server/helpers/common/command.h"
#include "server/model/machines/machine_files.h"
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#define READ_AHEAD_KIB "8192" /* the default of 128 would leave one small request in flight */

[[noreturn]] static void serve(const json_t *in, int device, int stand_in)
{
    const struct client_settings settings = {.cluster = helper__text(in, "cluster"),
                                             .user = helper__text(in, "user"),
                                             .pool = helper__text(in, "pool"),
                                             .image = helper__text(in, "image"),
                                             .directory = helper__text(in, "directory"),
                                             .record_prefix = helper__text(in, "record_prefix"),
                                             .record = helper__text(in, "record"),
                                             .fence = helper__text(in, "fence")};
    const int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    const bool detached = null >= 0 && setsid() >= 0 && chdir("/") == 0 && dup2(null, STDIN_FILENO) >= 0 &&
                          dup2(null, STDOUT_FILENO) >= 0 && dup2(null, STDERR_FILENO) >= 0;
    _exit(detached && raw_image_lock_for_server(stand_in) && rbd_file__serve(device, stand_in, &settings) ? 0 : 1);
}

/* A host that is a container refuses this, which only costs speed. */
static void raise_read_ahead(dev_t device)
{
    char *path = xasprintf("/sys/class/bdi/%u:%u/read_ahead_kb", major(device), minor(device));
    const int fd = open(path, O_WRONLY | O_CLOEXEC);
    if (fd >= 0 && write(fd, READ_AHEAD_KIB, sizeof READ_AHEAD_KIB - 1) < 0) {
        log_debug("rbd.read_ahead", "errno=%d", errno);
    }
    free(path);
}

/* The stat() waits for the server, and fails if that has exited. */
static int start_server(const json_t *in, const char *path, int device, int stand_in, struct error *err)
{
    struct stat st;
    const pid_t pid = fork();
    if (pid == 0) {
        serve(in, device, stand_in);
    }
    close(device);
    if (pid < 0 || stat(path, &st) < 0) {
        const int status = error_errno(err, errno, "Failed to start the server of the disk's file");
        umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW);
        return status;
    }
    raise_read_ahead(st.st_dev);
    return STATUS_OK;
}

static int open_device(int *device, struct error *err)
{
    *device = open("/dev/fuse", O_RDWR | O_CLOEXEC);
    return *device >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open /dev/fuse");
}

/* That the program runs shows that it has its libraries. */
static int probe(const json_t *in, json_t *out, struct error *err)
{
    int device = -1;
    return open_device(&device, err);
}

/* Input: "volume" (its directory), and the fields of struct client_settings. The mount of a server that has died stays
 * below the new one, so that the stand-in is never visible. The exit releases the descriptors. */
static int mount_file(const json_t *in, json_t *out, struct error *err)
{
    const int stand_in = raw_image_open_stand_in(helper__text(in, "volume"));
    if (stand_in < 0) {
        return error_errno(err, errno, "Failed to open the disk's file");
    }
    int device = -1;
    if (open_device(&device, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *path = xasprintf("%s/rootfs/" MACHINE_DISK_NAME, helper__text(in, "volume"));
    char *options = xasprintf("fd=%d,rootmode=%o,user_id=0,group_id=0,allow_other", device, S_IFREG);
    const int status =
        mount(helper__text(in, "image"), path, "fuse.covey-rbd", MS_NOSUID | MS_NODEV | MS_NOEXEC, options) == 0
            ? start_server(in, path, device, stand_in, err)
            : error_errno(err, errno, "Failed to mount the disk's file");
    free(options);
    free(path);
    return status;
}

int main(int argc, char **argv)
{
    static const struct helper_entry commands[] = {{"mount", mount_file, false}, {"probe", probe, false}};
    helper__prepare("covey-rbd");
    /* A second argument only identifies the server in a list of processes. */
    return helper__main("covey-rbd", argc == 3 ? 2 : argc, argv, commands, countof(commands));
}
