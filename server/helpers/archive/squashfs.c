/* Images and backups in squashfs format. sqfs2tar (squashfs-tools-ng) converts one to a tar archive in a pipe. It runs
 * without privileges, and with little memory regardless of the number of CPUs. So the same code unpacks it as any other
 * archive, with the same checks and limits. tar2sqfs writes the format. */
#include "compression.h"
#include "proto/core/program.h"
#include "server/helpers/common/confine.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    READER_MEMORY_BYTES_MAX = 512 << 20, /* address space */
    MESSAGES_BYTES_MAX = 64 << 10,       /* the limit on any file that it writes */
    MESSAGE_BYTES_MAX = 4096,            /* of the last messages, which say why it failed */
    REST_BYTES_MAX = 1 << 20,            /* the zero padding after the end of an archive */
    EXIT_NO_PROGRAM = 127,
    EXIT_NOT_CONFINED = 126,
};

struct squashfs {
    int archive, messages;
    pid_t reader;
};

static bool is_squashfs(int fd)
{
    char magic[4];
    return pread(fd, magic, sizeof(magic), 0) == (ssize_t)sizeof(magic) && memcmp(magic, "hsqs", 4) == 0;
}

/* The child; never returns. */
static void run_reader(int image, int archive, int messages)
{
    struct error err = ERROR_INIT;
    struct rlimit files = {MESSAGES_BYTES_MAX, MESSAGES_BYTES_MAX};
    if (dup2(image, STDIN_FILENO) < 0 || dup2(archive, STDOUT_FILENO) < 0 || dup2(messages, STDERR_FILENO) < 0 ||
        signal(SIGXFSZ, SIG_IGN) == SIG_ERR || signal(SIGPIPE, SIG_DFL) == SIG_ERR ||
        setrlimit(RLIMIT_FSIZE, &files) < 0 || helper__limit(READER_MEMORY_BYTES_MAX, 0, &err) != STATUS_OK ||
        helper__give_up_rights(&err) != STATUS_OK) {
        dprintf(STDERR_FILENO, "%s\n", err.text);
        _exit(EXIT_NOT_CONFINED);
    }
    execlp("sqfs2tar", "sqfs2tar", "--root-becomes", ".", "/proc/self/fd/0", (char *)NULL);
    _exit(EXIT_NO_PROGRAM);
}

static int start_reader(int image, struct squashfs *out, struct error *err)
{
    int ends[2];
    *out = (struct squashfs){.archive = -1, .messages = memfd_create("messages", MFD_CLOEXEC), .reader = -1};
    if (out->messages < 0 || pipe2(ends, O_CLOEXEC) < 0) {
        error_errno(err, errno, "Failed to create a pipe");
        close(out->messages);
        return (int)err->code;
    }
    out->reader = fork();
    if (out->reader == 0) {
        run_reader(image, ends[1], out->messages);
    }
    int why = errno;
    close(ends[1]);
    out->archive = ends[0];
    if (out->reader < 0) {
        close(out->archive);
        close(out->messages);
        return error_errno(err, why, "Failed to fork");
    }
    return STATUS_OK;
}

static void read_cause(int messages, char out[PROGRAM_CAUSE_BYTES])
{
    char text[MESSAGE_BYTES_MAX + 1] = "";
    const off_t end = lseek(messages, 0, SEEK_END), from = end > MESSAGE_BYTES_MAX ? end - MESSAGE_BYTES_MAX : 0;
    const bool is_read = pread(messages, text, MESSAGE_BYTES_MAX, from) > 0;
    program_cause(is_read && from > 0 ? strchr(text, '\n') : text, out);
}

static int end_reader(struct squashfs *squashfs, bool whole, struct error *err)
{
    char rest[4096], why[PROGRAM_CAUSE_BYTES];
    int wait_status = 0;
    size_t count = 0;
    for (ssize_t n = 1; whole && n > 0 && count<REST_BYTES_MAX; count += n> 0 ? (size_t)n : 0) {
        n = read(squashfs->archive, rest, sizeof(rest));
    }
    close(squashfs->archive); /* this ends a reader that is still writing */
    while (waitpid(squashfs->reader, &wait_status, 0) < 0 && errno == EINTR) {
    }
    read_cause(squashfs->messages, why);
    close(squashfs->messages);
    if (WIFSIGNALED(wait_status) && WTERMSIG(wait_status) == SIGPIPE) {
        return STATUS_OK; /* the caller stopped reading early */
    }
    if (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == 0) {
        return STATUS_OK;
    }
    if (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == EXIT_NO_PROGRAM) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The file is a squashfs and sqfs2tar (squashfs-tools-ng) is not installed on this member");
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "The file is not a readable squashfs: %s",
                     *why ? why : "its reader was killed");
}

int helper__with_tar(int file, bool whole, helper_tar_user use, void *ud, struct error *err)
{
    struct squashfs squashfs;
    struct error why = ERROR_INIT;
    if (!is_squashfs(file)) {
        return use(ud, file, err);
    }
    if (start_reader(file, &squashfs, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = use(ud, squashfs.archive, err);
    if (end_reader(&squashfs, whole && status == STATUS_OK, &why) != STATUS_OK) { /* the reader's error is the cause */
        *err = why;
        return (int)why.code;
    }
    return status;
}

/* The child; never returns. */
static void run_writer(int archive, int file, int messages, int64_t bytes_max, const char *threads)
{
    const struct rlimit size = {(rlim_t)bytes_max, (rlim_t)bytes_max};
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || dup2(archive, STDIN_FILENO) < 0 || dup2(file, STDOUT_FILENO) < 0 ||
        dup2(messages, STDERR_FILENO) < 0 || signal(SIGXFSZ, SIG_DFL) == SIG_ERR ||
        setrlimit(RLIMIT_FSIZE, &size) < 0) {
        _exit(EXIT_NOT_CONFINED);
    }
    const bool jobs = *threads && !str_eq(threads, "0"); /* otherwise one for each CPU */
    execlp("tar2sqfs", "tar2sqfs", "--quiet", "--force", "--compressor", "xz", "/proc/self/fd/1",
           jobs ? "--num-jobs" : NULL, threads, (char *)NULL);
    _exit(EXIT_NO_PROGRAM);
}

int helper__squashfs_write(int archive, int file, int64_t bytes_max, const char *threads, struct error *err)
{
    char why[PROGRAM_CAUSE_BYTES];
    int wait_status = 0;
    const int messages = memfd_create("messages", MFD_CLOEXEC);
    const pid_t writer = messages < 0 ? -1 : fork();
    if (writer == 0) {
        run_writer(archive, file, messages, bytes_max > 0 ? bytes_max : 0, threads);
    }
    if (writer < 0) {
        return error_errno(err, errno, "Failed to start tar2sqfs"); /* the exit closes the descriptors */
    }
    while (waitpid(writer, &wait_status, 0) < 0 && errno == EINTR) {
    }
    read_cause(messages, why);
    close(messages);
    if (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == 0) {
        for (char rest[4096]; read(archive, rest, sizeof(rest)) > 0;) { /* padding after the end of the archive */
        }
        return STATUS_OK;
    }
    if (WIFSIGNALED(wait_status) && WTERMSIG(wait_status) == SIGXFSZ) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left for the squashfs");
    }
    if (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == EXIT_NO_PROGRAM) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "tar2sqfs (squashfs-tools-ng) is not installed on this member");
    }
    return error_set(err, STATUS_INTERNAL, "Failed to write the squashfs: %s", *why ? why : "tar2sqfs was killed");
}
