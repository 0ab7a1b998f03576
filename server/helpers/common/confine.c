/* A child that works on files of a container: in a user namespace with the container's id map (so that owners, capabilities and access lists are seen and set
 * as the container knows them, set-id bits mean nothing outside, and no device node can be made), with one folder as its root. For a privileged container
 * there is no map; then the child keeps only the capabilities that files need. Whatever an archive holds thus reaches nothing outside of the folder.
 * Whoever only reads bytes needs no folder: it becomes a user that owns nothing. */
#include "confine.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <linux/capability.h>
#include <linux/openat2.h>
#include <linux/securebits.h>
#include <sched.h>
#include <stdlib.h>
#include <stdio.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    CHILD_MEMORY_BYTES_MAX = 1 << 30, /* address space of the child: no archive may take the host's memory */
    READER_ID = 65533,                /* user and group of nobody and nothing, not even of services that run as "nobody" */
    ANSWER_BYTES_MAX = 8 << 20,       /* JSON that a child made */
};

struct told { /* by the child at its end */
    int status;
    struct error err;
    struct confined_result result;
};

/* Takes `ids`. */
static struct confined of_ids(struct id_ranges ids, int folder)
{
    bool mapped = ids.count > 0;
    return (struct confined){.uid = mapped ? id_ranges_outside(&ids, false, 0) : -1, .gid = mapped ? id_ranges_outside(&ids, true, 0) : -1, .ids = ids, .folder = folder};
}

struct confined helper__map(const json_t *in, struct error *err)
{
    struct id_ranges ids;
    id_ranges_read(json_object_get(in, "ids"), &ids, err);
    return of_ids(ids, -1);
}

bool helper__has_owner(const struct confined *in, int64_t uid, int64_t gid)
{
    return uid >= 0 && gid >= 0 && id_ranges_outside(&in->ids, false, uid) >= 0 && id_ranges_outside(&in->ids, true, gid) >= 0;
}

int helper__open_volume(const char *path, int64_t size, struct confined *out, struct error *err)
{
    struct id_ranges ids;
    int folder = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (folder < 0)
        return error_errno(err, errno, "Failed to open the volume");
    if (id_ranges_of_volume(path, size, &ids, err)) {
        close(folder);
        return err->code;
    }
    *out = of_ids(ids, folder);
    return STATUS_OK;
}

void helper__close_volume(struct confined *volume)
{
    close(volume->folder);
    id_ranges_free(&volume->ids);
}

int helper__give_folder(const struct confined *to, struct error *err)
{
    if (to->uid < 0)
        return STATUS_OK;
    if (fchown(to->folder, (uid_t)to->uid, (gid_t)to->gid) < 0 ||
        (fchownat(to->folder, "rootfs", (uid_t)to->uid, (gid_t)to->gid, AT_SYMLINK_NOFOLLOW) < 0 && errno != ENOENT))
        return error_errno(err, errno, "Failed to set the owner of the directory");
    return STATUS_OK;
}

static int write_text(const char *path, const char *text, struct error *err)
{
    int fd = open(path, O_WRONLY | O_CLOEXEC);
    if (fd < 0 || write(fd, text, strlen(text)) != (ssize_t)strlen(text)) {
        error_errno(err, errno, "Failed to write %s", path);
        if (fd >= 0)
            close(fd);
        return err->code;
    }
    close(fd);
    return STATUS_OK;
}

static int keep_capabilities(uint32_t more)
{
    struct __user_cap_header_struct head = {_LINUX_CAPABILITY_VERSION_3, 0};
    const uint32_t keep = 1u << CAP_CHOWN | 1u << CAP_DAC_OVERRIDE | 1u << CAP_FOWNER | 1u << CAP_FSETID | more;
    struct __user_cap_data_struct data[2] = {{keep, keep, 0}, {0, 0, 0}};
    _Static_assert(CAP_SETFCAP < 32 && CAP_DAC_READ_SEARCH < 32 && CAP_SYS_ADMIN < 32, "in the first word");
    data[0].effective = data[0].permitted = keep | 1u << CAP_DAC_READ_SEARCH | 1u << CAP_SETFCAP;
    return (int)syscall(SYS_capset, &head, data);
}

int helper__keep_file_rights(bool devices, struct error *err)
{
    return keep_capabilities(devices ? 1u << CAP_MKNOD : 0) < 0 ? error_errno(err, errno, "Failed to drop capabilities")
                                                                : STATUS_OK;
}

int helper__keep_admin_rights(bool devices, struct error *err)
{
    return keep_capabilities(1u << CAP_SYS_ADMIN | (devices ? 1u << CAP_MKNOD : 0)) < 0
               ? error_errno(err, errno, "Failed to drop capabilities")
               : STATUS_OK;
}

int helper__give_up_rights(struct error *err)
{
    /* A change of the user also forgets the signal at the parent's death. */
    if (setgroups(0, NULL) < 0 || setresgid(READER_ID, READER_ID, READER_ID) < 0 || setresuid(READER_ID, READER_ID, READER_ID) < 0 ||
        prctl(PR_SET_PDEATHSIG, SIGKILL) < 0)
        return error_errno(err, errno, "Failed to drop root privileges");
    return STATUS_OK;
}

int helper__make_root(unsigned long flags, const char *options, struct error *err)
{
    if (unshare(CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) < 0)
        return error_errno(err, errno, "Failed to create a mount namespace");
    if (mount("none", "/proc", "tmpfs", flags, options) < 0 || chdir("/proc") < 0)
        return error_errno(err, errno, "Failed to create an empty root directory");
    return STATUS_OK;
}

int helper__pivot_root(struct error *err)
{
    if (syscall(SYS_pivot_root, ".", ".") == 0) {
        if (umount2(".", MNT_DETACH) < 0)
            return error_errno(err, errno, "Failed to detach the host's mounts");
    } else if (errno != EINVAL || chroot(".") < 0) { /* EINVAL: the host runs from its initial RAM disk, which cannot be detached */
        return error_errno(err, errno, "Failed to change the root directory");
    }
    return chdir("/") < 0 ? error_errno(err, errno, "Failed to enter the root directory") : STATUS_OK;
}

/* An empty root folder that nothing can be written to. */
static int enter_nothing(struct error *err)
{
    if (helper__make_root(MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC, "size=4k", err))
        return err->code;
    return helper__pivot_root(err);
}

int helper__enter_root(const struct confined *in, struct error *err)
{
    if (in->folder < 0) {
        int status = enter_nothing(err);
        return status ? status : helper__give_up_rights(err);
    }
    if (chroot(".") < 0 || chdir("/") < 0)
        return error_errno(err, errno, "Failed to enter the target directory");
    if (in->uid < 0 && keep_capabilities(1u << CAP_MKNOD | (in->attributes ? 1u << CAP_SYS_ADMIN | 1u << CAP_LINUX_IMMUTABLE : 0)) < 0)
        return error_errno(err, errno, "Failed to drop capabilities");
    return STATUS_OK;
}

int helper__open_within(int folder, const char *path, int flags, int mode, uint64_t resolve)
{
    struct open_how how = {.flags = (uint64_t)(flags | O_CLOEXEC), .mode = flags & O_CREAT ? (uint64_t)mode : 0, .resolve = resolve};
    /* The kernel refuses a lookup through ".." if anything on the host was renamed or mounted meanwhile. */
    enum { ATTEMPTS_MAX = 10000 };
    int fd = -1;
    unsigned attempts = 0;
    do {
        fd = (int)syscall(SYS_openat2, folder, path, &how, sizeof(how));
    } while (fd < 0 && errno == EAGAIN && ++attempts < ATTEMPTS_MAX);
    return fd;
}

int helper__read_small(int file, const char *what, size_t max, struct buf *out, struct error *err)
{
    struct stat st;
    int status = STATUS_OK;
    if (fstat(file, &st) < 0 || !S_ISREG(st.st_mode) || (size_t)st.st_size > max) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "%.200s is not a regular file of at most %zu bytes", what, max);
    }
    for (ssize_t n = 1; status == STATUS_OK && n > 0 && out->len <= max;) {
        char part[16384];
        n = read(file, part, sizeof(part));
        if (n < 0) {
            status = error_errno(err, errno, "Failed to read %.200s", what);
        }
        buf_add(out, part, n > 0 ? (size_t)n : 0);
    }
    close(file);
    return status;
}

int helper__limit(int64_t memory_bytes, int namespaces, struct error *err)
{
    struct rlimit core = {0, 0}, memory = {(rlim_t)memory_bytes, (rlim_t)memory_bytes};
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
    memory.rlim_cur = memory.rlim_max = RLIM_INFINITY; /* shadow memory takes terabytes of address space */
#endif
    if (setrlimit(RLIMIT_CORE, &core) < 0 || setrlimit(RLIMIT_AS, &memory) < 0 || prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 ||
        prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0)
        return error_errno(err, errno, "Failed to limit the helper process");
    if (unshare(CLONE_NEWNET | CLONE_NEWIPC | namespaces) < 0)
        return error_errno(err, errno, "Failed to create a namespace");
    return STATUS_OK;
}

/* An NFS server knows no capabilities: only the host's root may read all files and give them away. The child
 * becomes the container's root before it leaves the host's namespace, where it can still name the host's root for its
 * file accesses. */
static int keep_root_for_files(const struct confined *in, struct error *err)
{
    const uid_t uid = (uid_t)in->uid;
    const gid_t gid = (gid_t)in->gid;
    if (prctl(PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP) < 0 || setgroups(0, NULL) < 0 || setresgid(gid, gid, gid) < 0 || setresuid(uid, uid, uid) < 0 ||
        !helper__own_files_as(0, 0))
        return error_errno(err, errno, "Failed to become the mapped root");
    return STATUS_OK;
}

/* The child: told by `go` that its map is written. */
static int child_begin(const struct confined *in, int ready, int go, struct error *err)
{
    char byte = 0;
    if (in->folder >= 0 && fchdir(in->folder) < 0)
        return error_errno(err, errno, "Failed to enter the target directory");
    const bool on_nfs = in->uid >= 0 && helper__is_nfs(in->folder);
    if (on_nfs && keep_root_for_files(in, err))
        return err->code;
    /* No mount namespace: its copies of the host's mounts would keep the devices of unrelated volumes open. */
    if (helper__limit(CHILD_MEMORY_BYTES_MAX, in->uid >= 0 ? CLONE_NEWUSER : 0, err))
        return err->code;
    if (write(ready, "r", 1) != 1 || read(go, &byte, 1) != 1)
        return error_set(err, STATUS_INTERNAL, "Failed to synchronize with the helper process");
    if (in->uid >= 0 && !on_nfs && (setresgid(0, 0, 0) < 0 || setgroups(0, NULL) < 0 || setresuid(0, 0, 0) < 0 || prctl(PR_SET_PDEATHSIG, SIGKILL) < 0))
        return error_errno(err, errno, "Failed to become the mapped root");
    umask(0);
    return STATUS_OK;
}

static int write_map(pid_t pid, const struct id_ranges *ids, bool group, struct error *err)
{
    char path[64];
    struct buf map = {0};
    snprintf(path, sizeof(path), "/proc/%d/%s_map", (int)pid, group ? "gid" : "uid");
    const struct id_range *first = NULL;
    for (size_t i = 0; i < ids->count; i++) {
        const struct id_range *range = &ids->items[i];
        if (range->group != group)
            continue;
        first = first ? first : range;
        buf_printf(&map, "%lld %lld %lld\n", (long long)range->inside, (long long)range->host, (long long)range->size);
    }
    int status = write_text(path, map.data ? map.data : "", err);
    buf_free(&map);
    if (!status || !first)
        return status;
    return error_prefix(err,
                        "This host refuses the UID/GID map for containers (%lld IDs from %lld); to change it, edit root's lines in /etc/subuid and "
                        "/etc/subgid and restart covey",
                        (long long)first->size, (long long)first->host);
}

static int write_maps(const struct confined *in, pid_t pid, struct error *err)
{
    if (in->uid < 0)
        return STATUS_OK;
    int status = write_map(pid, &in->ids, false, err);
    return status ? status : write_map(pid, &in->ids, true, err);
}

int helper__confined(const struct confined *in, helper_confined_work work, void *ud, struct confined_result *out, struct error *err)
{
    int ready[2], go[2], result[2], broker[2];
    const bool brokers = in->uid >= 0 && in->broker != BROKER_NONE;
    const bool has_hidden = brokers && (!in->scans || broker__finds_hidden(in->folder));
    if (brokers && socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, broker) < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    if (pipe2(ready, O_CLOEXEC) < 0 || pipe2(go, O_CLOEXEC) < 0 || pipe2(result, O_CLOEXEC) < 0)
        return error_errno(err, errno, "Failed to create a pipe");
    pid_t pid = fork();
    if (pid < 0)
        return error_errno(err, errno, "Failed to fork");
    if (pid == 0) {
        struct told mine = {.err = ERROR_INIT};
        close(ready[0]);
        close(go[1]); /* else it would wait for itself when the parent cannot write the map */
        close(result[0]);
        if (brokers) {
            close(broker[0]);
            broker__connect(broker[1], has_hidden);
        }
        mine.status = child_begin(in, ready[1], go[0], &mine.err);
        if (!mine.status)
            mine.status = work(ud, &mine.result, &mine.err);
        _exit(write(result[1], &mine, sizeof(mine)) == (ssize_t)sizeof(mine) ? 0 : 1);
    }
    close(ready[1]);
    close(go[0]);
    close(result[1]);
    char byte;
    struct told told = {.err = ERROR_INIT};
    struct error map_error = ERROR_INIT;
    bool is_ready = read(ready[0], &byte, 1) == 1;
    int mapped = is_ready ? write_maps(in, pid, &map_error) : STATUS_OK;
    if (is_ready && !mapped && write(go[1], "g", 1) != 1)
        mapped = error_errno(&map_error, errno, "Failed to synchronize with the helper process");
    close(ready[0]);
    close(go[1]);
    if (brokers) {
        close(broker[1]);
        broker__serve(broker[0], &in->ids, in->broker);
        close(broker[0]);
    }
    ssize_t n = read(result[0], &told, sizeof(told));
    close(result[0]);
    int wait_status = 0;
    while (waitpid(pid, &wait_status, 0) < 0 && errno == EINTR)
        ;
    if (mapped) {
        *err = map_error;
        return mapped;
    }
    if (n == (ssize_t)sizeof(told)) {
        *out = told.result;
        if (told.status != STATUS_OK)
            *err = told.err;
        return told.status;
    }
    if (WIFSIGNALED(wait_status))
        return error_set(err, STATUS_INTERNAL, "The helper process was killed by signal %d", WTERMSIG(wait_status));
    return error_set(err, STATUS_INTERNAL, "The helper process ended with exit code %d", WEXITSTATUS(wait_status));
}

/* ---- answers in JSON ---- */

struct question {
    const struct confined *in;
    helper_query work;
    void *ud;
    int answer;
};

static int question_work(void *ud, struct confined_result *result, struct error *err)
{
    const struct question *question = ud;
    json_t *out = json_object();
    int status = helper__enter_root(question->in, err);
    status = status ? status : question->work(question->ud, out, err);
    if (!status && json_dumpfd(out, question->answer, JSON_COMPACT) < 0)
        status = error_set(err, STATUS_INTERNAL, "Failed to send the answer");
    json_decref(out);
    return status;
}

int helper__query_confined(const struct confined *in, helper_query work, void *ud, json_t *out, struct error *err)
{
    struct question question = {in, work, ud, memfd_create("answer", MFD_CLOEXEC)};
    struct confined_result result = {0};
    struct stat st;
    if (question.answer < 0)
        return error_errno(err, errno, "Failed to create a buffer for the answer");
    int status = helper__confined(in, question_work, &question, &result, err);
    if (!status && (fstat(question.answer, &st) < 0 || st.st_size > ANSWER_BYTES_MAX || lseek(question.answer, 0, SEEK_SET) < 0))
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The answer is larger than %d bytes", ANSWER_BYTES_MAX);
    json_t *made = status ? NULL : json_loadfd(question.answer, 0, NULL);
    if (!status && json_object_update(out, made) < 0)
        status = error_set(err, STATUS_INTERNAL, "The answer is not valid JSON");
    json_decref(made);
    close(question.answer);
    return status;
}

bool helper__own_files_as(uint32_t uid, uint32_t gid)
{
    struct __user_cap_header_struct head = {_LINUX_CAPABILITY_VERSION_3, 0};
    struct __user_cap_data_struct data[2];
    setfsgid(gid);
    setfsuid(uid);
    if ((uint32_t)setfsuid((uid_t)-1) != uid || syscall(SYS_capget, &head, data) < 0)
        return false;
    data[0].effective = data[0].permitted;
    data[1].effective = data[1].permitted;
    return syscall(SYS_capset, &head, data) == 0;
}
