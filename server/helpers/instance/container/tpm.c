/* `tpm`: a software TPM for a container. swtpm answers its commands with the privileges of the container's root, so the
 * container's input reaches nothing else on the host. A relay process forwards the commands from a device that the
 * kernel creates. The device is created only when swtpm is ready, because the kernel waits just two seconds for the
 * first answers. The relay runs until it is killed, which also ends swtpm and removes the device. */
#include "background.h"
#include "commands.h"
#include "machine_tpm.h"
#include "proto/core/program.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <linux/vtpm_proxy.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    TRIES = 4, /* the kernel may time out on a busy host */
    LOOK_MS = 5,
    NUMBERS_BYTES = 32,
    LOG_BYTES = 1 << 20,
    MESSAGE_BYTES = 4096, /* the kernel's maximum */
    HEAD_BYTES = 10,
};

struct relay_report {
    struct error err;
    unsigned number; /* of the device */
};

/* ---- swtpm ---- */

static int open_state(const json_t *in, struct error *err)
{
    const char *path = helper__text(in, "state");
    if (mkdir(path, 0700) < 0 && errno != EEXIST) {
        error_errno(err, errno, "Failed to create %s", path);
        return -1;
    }
    int folder = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW);
    if (folder < 0 || fchown(folder, (uid_t)helper__number(in, "uid", 0), (gid_t)helper__number(in, "gid", 0)) < 0) {
        error_errno(err, errno, "Failed to open %s", path);
        return -1;
    }
    return folder;
}

static bool drop_privileges(const json_t *in)
{
    const uid_t uid = (uid_t)helper__number(in, "uid", 0);
    const gid_t gid = (gid_t)helper__number(in, "gid", 0);
    return setgroups(0, NULL) == 0 && setresgid(gid, gid, gid) == 0 && setresuid(uid, uid, uid) == 0;
}

/* The state of the relay process. */
static struct {
    int socket; /* to swtpm, which exits when this is closed */
    pid_t pid;
} tpm;

static int start_tpm(const json_t *in, struct error *err)
{
    int sockets[2], folder = open_state(in, err);
    if (folder < 0) {
        return (int)err->code;
    }
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, sockets) < 0) {
        return error_errno(err, errno, "Failed to start a TPM");
    }
    tpm.pid = fork();
    if (tpm.pid == 0) {
        char *end = xasprintf("%d", sockets[1]), *state = xasprintf("dir=/proc/self/fd/%d", folder);
        helper__skip_swtpm_profile();
        if (fcntl(sockets[1], F_SETFD, 0) == 0 && drop_privileges(in)) {
            execlp("swtpm", "swtpm", "chardev", "--tpm2", "--fd", end, "--tpmstate", state, "--locality",
                   "allow-set-locality", "--flags", "not-need-init,startup-clear", (char *)NULL);
        }
        _exit(127);
    }
    tpm.socket = sockets[0];
    close(sockets[1]);
    close(folder);
    return STATUS_OK;
}

/* Also used as a signal handler. It waits for swtpm, because the TPM's state is saved only when that has exited. */
static void stop_tpm(int signal)
{
    (void)signal;
    close(tpm.socket);
    if (tpm.pid > 0) {
        waitpid(tpm.pid, NULL, 0);
    }
    _exit(0);
}

/* ---- the relay process ---- */

/* Sends a command and reads the answer, whose header has its length. Returns the length, or 0 for no answer. */
static size_t send_command(const uint8_t *command, size_t length, uint8_t answer[MESSAGE_BYTES])
{
    size_t got = 0, whole = HEAD_BYTES;
    if (send(tpm.socket, command, length, MSG_NOSIGNAL) != (ssize_t)length) {
        return 0;
    }
    while (got < whole) {
        ssize_t n = read(tpm.socket, answer + got, whole - got);
        if (n <= 0) {
            return 0;
        }
        got += (size_t)n;
        if (got == HEAD_BYTES) {
            whole = (size_t)answer[2] << 24 | (size_t)answer[3] << 16 | (size_t)answer[4] << 8 | answer[5];
            if (whole < HEAD_BYTES || whole > MESSAGE_BYTES) {
                return 0;
            }
        }
    }
    return got;
}

/* Whether the self-test finished in time. The kernel also requests one, which is then quick. */
static bool is_ready(int64_t ms)
{
    static const uint8_t command[] = {0x80, 1, 0, 0, 0, 11, 0, 0, 1, 0x43, 1};
    const struct timeval limit = {.tv_sec = ms / 1000, .tv_usec = ms % 1000 * 1000 + 1}, none = {0};
    uint8_t answer[MESSAGE_BYTES];
    return setsockopt(tpm.socket, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) == 0 &&
           send_command(command, sizeof command, answer) > 0 &&
           setsockopt(tpm.socket, SOL_SOCKET, SO_RCVTIMEO, &none, sizeof none) == 0;
}

/* The kernel refuses an answer that it no longer waits for (EIO), and continues. */
static void relay_commands(int device)
{
    uint8_t command[MESSAGE_BYTES], answer[MESSAGE_BYTES];
    for (;;) {
        ssize_t length = read(device, command, sizeof command);
        size_t got = length > 0 ? send_command(command, (size_t)length, answer) : 0;
        if (got == 0 || (write(device, answer, got) < 0 && errno != EIO)) {
            return;
        }
    }
}

static void run_relay(const json_t *in, int maker, int report, int64_t until)
{
    struct relay_report result = {.err = ERROR_INIT};
    struct vtpm_proxy_new_dev device = {.flags = VTPM_PROXY_FLAG_TPM2};
    if (helper__detach(in, &result.err) == STATUS_OK && start_tpm(in, &result.err) == STATUS_OK) {
        signal(SIGTERM, stop_tpm);
        if (!is_ready(until - time_mono_ms())) {
            error_set(&result.err, STATUS_FAILED_PRECONDITION, "swtpm does not answer");
        } else if (ioctl(maker, VTPM_PROXY_IOC_NEW_DEV, &device) < 0 || !drop_privileges(in)) {
            error_errno(&result.err, errno, "Failed to create a TPM through /dev/vtpmx");
        }
    }
    result.number = device.tpm_num;
    bool heard = write(report, &result, sizeof result) == (ssize_t)sizeof result;
    close(report);
    close(maker);
    if (heard && result.err.code == STATUS_OK) {
        relay_commands((int)device.fd);
    }
    stop_tpm(0);
}

/* ---- the device ---- */

static bool read_file(const char *path, char *out, size_t size)
{
    int file = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = file >= 0 ? read(file, out, size - 1) : -1;
    out[n > 0 ? n : 0] = '\0';
    out[strcspn(out, "\n")] = '\0';
    if (file >= 0) {
        close(file);
    }
    return n > 0;
}

/* Writes the major and minor numbers of the TPM and of its resource manager to the locked file.
 * server/agent/devices/nodes.c reads them to create the nodes. */
static int write_numbers(const char *path, char numbers[2][NUMBERS_BYTES], struct error *err)
{
    int file = open(path, O_WRONLY | O_TRUNC | O_CLOEXEC | O_NOFOLLOW);
    bool done = file >= 0 && dprintf(file, "%s %s\n", numbers[0], numbers[1]) > 0;
    if (file >= 0) {
        close(file);
    }
    return done ? STATUS_OK : error_errno(err, errno, "Failed to write %s", path);
}

static int wait_for_device(const json_t *in, unsigned number, pid_t pid, int64_t until, struct error *err)
{
    char plain[64], shared[64], numbers[2][NUMBERS_BYTES];
    snprintf(plain, sizeof plain, "/sys/class/tpm/tpm%u/dev", number);
    snprintf(shared, sizeof shared, "/sys/class/tpmrm/tpmrm%u/dev", number);
    for (; time_mono_ms() < until && waitpid(pid, NULL, WNOHANG) != pid; poll(NULL, 0, LOOK_MS)) {
        if (read_file(plain, numbers[0], NUMBERS_BYTES) && read_file(shared, numbers[1], NUMBERS_BYTES)) {
            return write_numbers(helper__text(in, "lock"), numbers, err);
        }
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "the kernel got no answer from it");
}

static int create_device(const json_t *in, int maker, int64_t until, struct error *err)
{
    struct relay_report result = {.err = ERROR_INIT};
    int report[2];
    if (pipe2(report, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to start a TPM");
    }
    pid_t pid = fork();
    if (pid == 0) {
        close(report[0]);
        run_relay(in, maker, report[1], until);
    }
    close(report[1]);
    if (pid < 0 || read(report[0], &result, sizeof result) != (ssize_t)sizeof result) {
        error_set(&result.err, STATUS_INTERNAL, "its process has ended");
    }
    close(report[0]);
    if (result.err.code == STATUS_OK && wait_for_device(in, result.number, pid, until, &result.err) == STATUS_OK) {
        return STATUS_OK;
    }
    if (pid > 0) {
        kill(pid, SIGTERM);
        waitpid(pid, NULL, 0);
    }
    unlink(helper__text(in, "lock"));
    struct buf log = {0};
    char cause[PROGRAM_CAUSE_BYTES];
    file_read(helper__text(in, "log"), LOG_BYTES, &log, ERROR_IGNORED);
    program_cause(log.data, cause);
    buf_free(&log);
    return error_set(err, result.err.code, "The TPM does not work: %s%s%s", result.err.text, *cause != '\0' ? ": " : "",
                     cause);
}

int helper__tpm(const json_t *in, json_t *out, struct error *err)
{
    (void)out;
    const int64_t until = time_mono_ms() + helper__number(in, "ms", 0);
    int maker = open("/dev/vtpmx", O_RDWR | O_CLOEXEC);
    if (maker < 0) {
        return error_errno(err, errno, "Failed to open /dev/vtpmx");
    }
    int status = STATUS_OK;
    for (int i = 0; i < TRIES; i++) {
        *err = (struct error)ERROR_INIT;
        status = create_device(in, maker, until, err);
        if (status == STATUS_OK || time_mono_ms() >= until) {
            break;
        }
    }
    close(maker);
    return status;
}
