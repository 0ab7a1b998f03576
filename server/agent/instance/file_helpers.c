/* See file_helpers.h. Each helper has a thread that enforces its deadline, waits for its exit and frees it. */
#include "file_helpers.h"

#include "proto/core/cleanup.h"
#include "proto/core/program.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/step.h"
#include "server/agent/system/threads.h"
#include "server/agent/system/tools.h"
#include "server/model/instances/id_ranges.h"
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>
#include <utlist.h>

enum {
    IDLE_MS_MAX = 1000, /* longer than a distant client pauses between two files */
    CHECK_MS = 250,
    EXIT_MS_MAX = 1000,
    ANSWER_BYTES_MAX = 8 * ERROR_TEXT_MAX, /* the longest error text, escaped */
};

enum helper_state { HELPER_BUSY, HELPER_IDLE, HELPER_ENDED };

struct file_helper {
    struct file_helper *next, *prev; /* while it is idle */
    char *program, *volume;
    struct id_ranges ids;
    pid_t pid;
    int socket;
    enum helper_state state;
    int64_t deadline_ms; /* of the current command, or of the wait for the next one */
    bool killed;
};

static struct {
    pthread_mutex_t lock; /* protects the list, and each helper's `state`, `deadline_ms` and `killed` */
    struct file_helper *idle;
} helpers = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- the process ---- */

static void helper_free(struct file_helper *helper)
{
    close(helper->socket);
    struct pollfd exited = {pidfd_open(helper->pid, 0), POLLIN, 0};
    if (poll(&exited, 1, EXIT_MS_MAX) <= 0) {
        kill(-helper->pid, SIGKILL);
    }
    if (exited.fd >= 0) {
        close(exited.fd);
    }
    TEMP_FAILURE_RETRY(waitpid(helper->pid, NULL, 0)); /* this process never touches the container's file systems */
    id_ranges_free(&helper->ids);
    free(helper->program);
    free(helper->volume);
    free(helper);
}

/* Returns whether the helper has ended. */
static bool enforce_deadline(const struct host *host, struct file_helper *helper)
{
    pthread_mutex_lock(&helpers.lock);
    const bool due = time_mono_ms() >= helper->deadline_ms || host->stopping;
    if (due && helper->state == HELPER_IDLE) {
        DL_DELETE(helpers.idle, helper);
        helper->state = HELPER_ENDED;
    } else if (due && helper->state == HELPER_BUSY) {
        kill(-helper->pid, SIGKILL);
        helper->killed = true;
    }
    const bool ended = helper->state == HELPER_ENDED;
    pthread_mutex_unlock(&helpers.lock);
    return ended;
}

static void supervise_helper(struct host *host, void *helper)
{
    while (!enforce_deadline(host, helper)) {
        usleep(CHECK_MS * 1000);
    }
    helper_free(helper);
}

/* The caller must not use the helper afterwards. */
static void release_helper(struct file_helper *helper, bool reusable)
{
    pthread_mutex_lock(&helpers.lock);
    helper->state = reusable && !helper->killed ? HELPER_IDLE : HELPER_ENDED;
    helper->deadline_ms = time_mono_ms() + IDLE_MS_MAX;
    if (helper->state == HELPER_IDLE) {
        DL_PREPEND(helpers.idle, helper);
    }
    pthread_mutex_unlock(&helpers.lock);
}

static struct file_helper *take_idle_helper(const struct file_command *command, const struct id_ranges *ids,
                                            int64_t deadline_ms)
{
    pthread_mutex_lock(&helpers.lock);
    struct file_helper *helper = helpers.idle;
    while (helper != NULL && !(str_eq(helper->volume, command->volume) && str_eq(helper->program, command->program) &&
                               id_ranges_equal(&helper->ids, ids))) {
        helper = helper->next;
    }
    if (helper != NULL) {
        DL_DELETE(helpers.idle, helper);
        helper->state = HELPER_BUSY;
        helper->deadline_ms = deadline_ms;
    }
    pthread_mutex_unlock(&helpers.lock);
    return helper;
}

/* ---- messages ---- */

/* The helper has read the previous message, so this does not block. */
static int send_message(const struct file_helper *helper, const char *text, const int *fds, size_t fd_count,
                        struct error *err)
{
    union {
        struct cmsghdr header;
        char space[CMSG_SPACE(FILE_FDS * sizeof(int))];
    } rights = {0};
    struct iovec part = {(void *)text, strlen(text)};
    struct msghdr message = {.msg_iov = &part, .msg_iovlen = 1};
    if (fd_count > 0) {
        message.msg_control = &rights;
        message.msg_controllen = CMSG_SPACE(fd_count * sizeof(int));
        rights.header = (struct cmsghdr){
            .cmsg_len = CMSG_LEN(fd_count * sizeof(int)), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
        memcpy(CMSG_DATA(&rights.header), fds, fd_count * sizeof(int));
    }
    if (sendmsg(helper->socket, &message, MSG_NOSIGNAL | MSG_DONTWAIT) < 0) {
        return error_errno(err, errno, "Failed to send the request to the file helper");
    }
    return STATUS_OK;
}

static int describe_silence(const struct file_helper *helper, struct error *err)
{
    pthread_mutex_lock(&helpers.lock);
    const bool killed = helper->killed;
    pthread_mutex_unlock(&helpers.lock);
    return killed ? error_set(err, STATUS_DEADLINE_EXCEEDED, "The file helper did not finish in time")
                  : error_set(err, STATUS_INTERNAL, "The file helper exited without a response");
}

/* The wait ends at the helper's deadline, when it is killed. */
static int receive_answer(const struct file_helper *helper, bool *reusable, struct error *err)
{
    char text[ANSWER_BYTES_MAX];
    const ssize_t length = TEMP_FAILURE_RETRY(recv(helper->socket, text, sizeof text, 0));
    json_t *answer = length > 0 ? json_loadb(text, (size_t)length, 0, NULL) : NULL;
    const int status = json_is_object(answer) ? host__answer_status(answer, err) : describe_silence(helper, err);
    *reusable = json_is_false(json_object_get(answer, "last"));
    json_decref(answer);
    return status;
}

/* ---- starting ---- */

/* Returns NULL on failure. */
static struct file_helper *spawn_helper(struct host *host, const char *path, const char *command, int64_t deadline_ms,
                                        struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C.UTF-8", NULL};
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0) {
        error_errno(err, errno, "Failed to create a socket for the file helper");
        return NULL;
    }
    const char *const argv[] = {path, command, NULL};
    const int fds[] = {ends[1], PROGRAM_FD_NULL, PROGRAM_FD_INHERIT};
    const struct program program = {.argv = argv, .env = env, .fds = fds, .fd_count = 3, .isolated = true};
    pid_t pid = 0;
    const int failed = program_start(&program, &pid);
    close(ends[1]);
    if (failed != 0) {
        close(ends[0]);
        error_errno(err, failed, "Failed to run %s", argv[0]);
        return NULL;
    }
    struct file_helper *helper = xmalloc(sizeof *helper);
    *helper = (struct file_helper){.pid = pid, .socket = ends[0], .state = HELPER_BUSY, .deadline_ms = deadline_ms};
    if (host__thread(host, supervise_helper, helper, err) != STATUS_OK) {
        helper_free(helper);
        return NULL;
    }
    return helper;
}

/* Returns a helper that has confined itself, or NULL. On success, takes the ranges from `ids`. */
static struct file_helper *start_helper(struct host *host, const struct file_command *command, struct id_ranges *ids,
                                        int64_t deadline_ms, struct error *err)
{
    struct file_helper *helper = spawn_helper(host, command->program, "serve-files", deadline_ms, err);
    if (helper == NULL) {
        return NULL;
    }
    char *ranges = id_ranges_text(ids), *text = xasprintf("{\"ids\":%s}", ranges);
    bool reusable = false;
    const bool ready =
        send_message(helper, text, NULL, 0, err) == STATUS_OK && receive_answer(helper, &reusable, err) == STATUS_OK;
    free(text);
    free(ranges);
    if (!ready) {
        release_helper(helper, false);
        return NULL;
    }
    helper->program = xstrdup(command->program);
    helper->volume = xstrdup(command->volume);
    helper->ids = *ids;
    *ids = (struct id_ranges){0};
    return helper;
}

/* ---- commands ---- */

/* Releases the helper after a failure. */
static int send_command(struct file_helper *helper, const struct file_command *command, const char *text,
                        struct error *err)
{
    size_t count = 0;
    while (count < FILE_FDS && command->fds[count] >= 0) {
        count++;
    }
    const int status = send_message(helper, text, command->fds, count, err);
    if (status != STATUS_OK) {
        release_helper(helper, false);
    }
    return status;
}

static int assign_command(struct host *host, const struct file_command *command, const char *text,
                          struct file_helper **out, struct error *err)
{
    const int64_t deadline_ms = time_mono_ms() + command->timeout_ms * host_patience;
    struct id_ranges ids;
    if (host__step(err) != STATUS_OK || id_ranges_of_volume(command->volume, host->map.size, &ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    *out = take_idle_helper(command, &ids, deadline_ms);
    /* Sending fails if the idle helper has been killed. */
    if (*out == NULL || send_command(*out, command, text, ERROR_IGNORED) != STATUS_OK) {
        *out = start_helper(host, command, &ids, deadline_ms, err);
        status = *out != NULL ? send_command(*out, command, text, err) : (int)err->code;
    }
    id_ranges_free(&ids);
    return status;
}

int file_helper__begin(struct host *host, const struct file_command *command, struct file_helper **out,
                       struct error *err)
{
    char *text = json_dumps(command->request, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    const int status = strlen(text) <= FILE_MESSAGE_BYTES_MAX
                           ? assign_command(host, command, text, out, err)
                           : error_set(err, STATUS_INVALID_ARGUMENT, "The path is too long");
    free(text);
    return status;
}

bool file_helper__wait_for(const struct file_helper *helper, int fd)
{
    struct pollfd fds[] = {{fd, POLLIN, 0}, {helper->socket, POLLIN, 0}};
    /* The wait ends at the helper's deadline, when it is killed. */
    return TEMP_FAILURE_RETRY(poll(fds, 2, -1)) > 0 && fds[0].revents != 0;
}

int file_helper__end(struct file_helper *helper, struct error *err)
{
    bool reusable = false;
    const int status = receive_answer(helper, &reusable, err);
    release_helper(helper, reusable);
    return status;
}

/* ---- the disks of a stopped container ---- */

static int receive_tree(const struct file_helper *helper, int *tree, json_t **answer, struct error *err)
{
    union {
        struct cmsghdr header;
        char space[CMSG_SPACE(sizeof(int))];
    } rights;
    AUTO(free_memory) char *text = xmalloc(FILE_MESSAGE_BYTES_MAX);
    struct iovec part = {text, FILE_MESSAGE_BYTES_MAX};
    struct msghdr message = {
        .msg_iov = &part, .msg_iovlen = 1, .msg_control = &rights, .msg_controllen = CMSG_LEN(sizeof(int))};
    const ssize_t length = TEMP_FAILURE_RETRY(recvmsg(helper->socket, &message, MSG_CMSG_CLOEXEC));
    const struct cmsghdr *header = length > 0 ? CMSG_FIRSTHDR(&message) : NULL;
    if (header != NULL && header->cmsg_type == SCM_RIGHTS) {
        memcpy(tree, CMSG_DATA(header), sizeof *tree);
    }
    *answer = length > 0 ? json_loadb(text, (size_t)length, 0, NULL) : NULL;
    if (!json_is_object(*answer)) {
        return describe_silence(helper, err);
    }
    if (host__answer_status(*answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    return *tree >= 0 ? STATUS_OK : error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to receive the instance's disks");
}

int file_helper__mount_disks(struct host *host, const json_t *request, int *tree, json_t **answer, struct error *err)
{
    AUTO(free_memory) char *text = json_dumps(request, JSON_COMPACT);
    if (text == NULL || strlen(text) > FILE_MESSAGE_BYTES_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The disks of the stopped instance cannot be described in %d bytes of UTF-8: start it first",
                         FILE_MESSAGE_BYTES_MAX);
    }
    const int64_t deadline_ms = time_mono_ms() + (int64_t)HELPER_QUICK_MS_MAX * host_patience;
    struct file_helper *helper = spawn_helper(host, host_helper_path(host), "mount-disks", deadline_ms, err);
    if (helper == NULL) {
        return (int)err->code;
    }
    int status = send_message(helper, text, NULL, 0, err);
    if (status == STATUS_OK) {
        status = receive_tree(helper, tree, answer, err);
    }
    char byte = 0; /* the socket closes when the helper exits, and its mounts keep no volume busy any more */
    (void)TEMP_FAILURE_RETRY(recv(helper->socket, &byte, 1, status == STATUS_OK ? 0 : MSG_DONTWAIT));
    release_helper(helper, false);
    return status;
}
