/* `serve-share` and `serve-tpm`: start the programs that serve a virtual machine's shared directory and its TPM. Each
 * inherits a socket that is already listening at the path "sock", so that nobody has to wait for it. It exits when QEMU
 * closes its connection, and is found by its lock (background.h). */
#include "machine_servers.h"

#include "background.h"
#include "machine_tpm.h"
#include "mounts.h"
#include "server/helpers/common/confine.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

/* The share is mounted here, in a private namespace. Every host has this directory, and virtiofsd does not use it. */
#define SHARE_PATH "/run"
enum { SHARE_FILES_MAX = 1000 * 1000 }; /* virtiofsd keeps a descriptor for each file that the guest has cached */

/* The path may be longer than a socket address. The descriptor is inherited. */
static int listen_at(const char *path, struct error *err)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    char *directory = xstrdup(path), *name = strrchr(directory, '/');
    int fd = -1;
    errno = EINVAL;
    if (name != NULL) {
        *name++ = '\0';
        snprintf(address.sun_path, sizeof address.sun_path, "%s", name);
        fd = chdir(directory) == 0 ? socket(AF_UNIX, SOCK_STREAM, 0) : -1;
    }
    if (fd < 0 || fchmod(fd, 0600) < 0 || bind(fd, (struct sockaddr *)&address, sizeof address) < 0 ||
        listen(fd, 1) < 0) {
        fd = -1;
        error_errno(err, errno, "Failed to listen on %s", path);
    }
    free(directory);
    return fd;
}

/* `become` runs in a detached child, and returns only if it cannot execute its program. */
static int start_server(const json_t *in, void (*become)(const json_t *in, int listener, struct error *err),
                        struct error *err)
{
    struct error failure = ERROR_INIT;
    int report[2];
    const int listener = listen_at(helper__text(in, "sock"), err);
    if (listener < 0) {
        return (int)err->code;
    }
    const pid_t pid = pipe2(report, O_CLOEXEC) == 0 ? fork() : -1;
    if (pid < 0) {
        return error_errno(err, errno, "Failed to start the device's process");
    }
    if (pid == 0) {
        if (helper__detach(in, &failure) == STATUS_OK) {
            become(in, listener, &failure);
        }
        _exit(write(report[1], &failure, sizeof failure) > 0 ? 1 : 2);
    }
    close(report[1]);
    if (read(report[0], &failure, sizeof failure) == (ssize_t)sizeof failure) {
        *err = failure;
        return (int)err->code;
    }
    return STATUS_OK;
}

/* ---- shares ---- */

/* Without the privilege, the hard limit stays. */
static void raise_file_limit(void)
{
    struct rlimit limit = {SHARE_FILES_MAX, SHARE_FILES_MAX};
    if (setrlimit(RLIMIT_NOFILE, &limit) < 0 && getrlimit(RLIMIT_NOFILE, &limit) == 0) {
        limit.rlim_cur = limit.rlim_max;
        setrlimit(RLIMIT_NOFILE, &limit);
    }
}

/* The mount enforces "readonly", which older versions of virtiofsd cannot. With "users", the server runs in a user
 * namespace with that map. In no case can it create device nodes, which would give access to the host's devices. */
static void become_virtiofsd(const json_t *in, int listener, struct error *err)
{
    const json_t *ids = json_object_get(in, "users");
    const int tree = helper__open_disk(in, err);
    const int users = tree >= 0 && json_array_size(ids) > 0 ? helper__open_users(ids, err) : -1;
    char option[32];
    if (err->code != STATUS_OK) {
        return;
    }
    if (unshare(CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_SLAVE, NULL) < 0 ||
        move_mount(tree, "", AT_FDCWD, SHARE_PATH, MOVE_MOUNT_F_EMPTY_PATH) < 0) {
        error_errno(err, errno, "Failed to mount %s", helper__text(in, "source"));
        return;
    }
    raise_file_limit();
    if (users >= 0 && (setns(users, CLONE_NEWUSER) < 0 || setgroups(0, NULL) < 0 || setresgid(0, 0, 0) < 0 ||
                       setresuid(0, 0, 0) < 0)) {
        error_errno(err, errno, "Failed to enter the user namespace of the share");
        return;
    }
    snprintf(option, sizeof option, "--fd=%d", listener);
    /* The virtiofsd of QEMU 7 and its successor have no common option for the log level. */
    setenv("RUST_LOG", "error", 1);
    execl(helper__text(in, "program"), "virtiofsd", option, "--rlimit-nofile=0", "-o", "source=" SHARE_PATH, "-o",
          "xattr", "-o", "modcaps=-mknod", (char *)NULL);
    error_errno(err, errno, "Failed to run %s", helper__text(in, "program"));
}

int helper__serve_share(const json_t *in, json_t *out, struct error *err)
{
    return start_server(in, become_virtiofsd, err);
}

/* ---- the TPM ---- */

int helper__serve_tpm(const json_t *in, json_t *out, struct error *err)
{
    return start_server(in, helper__become_swtpm, err);
}
