/* See broker.h. A request is one datagram with the file's descriptor, and so is its answer without one. */
#include "broker.h"

#include "file_locks.h"
#include "server/model/storage/file_attributes.h"
#include "server/model/storage/file_flags.h"
#include <fcntl.h>
#include <linux/limits.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum action { LIST_ATTRIBUTES, GET_ATTRIBUTE, SET_ATTRIBUTE, REMOVE_ATTRIBUTE, SET_FLAGS };

struct request {
    uint32_t action, flags;
    char name[XATTR_NAME_MAX + 1];
    char value[XATTR_SIZE_MAX]; /* only its used part is sent */
};

struct answer {
    int32_t error; /* an errno, or 0 */
    char value[XATTR_SIZE_MAX];
};

union control {
    struct cmsghdr header;
    char bytes[CMSG_SPACE(sizeof(int))];
};

static_assert(XATTR_LIST_MAX <= XATTR_SIZE_MAX, "a list fits into an answer");

/* The helper programs have one thread. */
static struct request request;
static struct answer answer;
static int parent = -1;
static bool may_have_hidden;

/* ---- the parent ---- */

/* Writes the names of the hidden attributes into the answer. */
static ssize_t list_hidden(const char *path, bool follows)
{
    static char names[XATTR_LIST_MAX];
    ssize_t (*const list)(const char *, char *, size_t) = follows ? listxattr : llistxattr;
    ssize_t length = list(path, NULL, 0), kept = 0;
    if (length > 0) { /* most files have none, and the kernel allocates a buffer of the given size */
        length = list(path, names, sizeof names);
    }
    if (length < 0) {
        return errno == ENOTSUP ? 0 : -1;
    }
    for (const char *name = names; name < names + length; name += strlen(name) + 1) {
        if (attribute_is_hidden(name)) {
            memcpy(answer.value + kept, name, strlen(name) + 1);
            kept += (ssize_t)strlen(name) + 1;
        }
    }
    return kept;
}

/* `ud` is the descriptor of the working directory. Entering each directory is much faster than paths through
 * /proc. A number is reused only after a visit in the parent directory. */
static bool lacks_hidden(void *ud, int directory, const char *name, unsigned char type)
{
    int *entered = ud;
    if (directory != *entered && fchdir(directory) < 0) {
        return false;
    }
    *entered = directory;
    const ssize_t length = list_hidden(name, false);
    return length == 0 || (length < 0 && errno == ENOENT);
}

bool broker__finds_hidden(int volume)
{
    const int former = open(".", O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (former < 0) {
        return true;
    }
    const bool finds = !file_tree_visit(volume, "rootfs", lacks_hidden, &(int){-1});
    const int returned = fchdir(former);
    covey_assert(returned == 0); /* root can enter any directory that it has open */
    close(former);
    return finds;
}

/* Returns the size of the answer's value, or -1 with errno. */
static ssize_t perform(int fd, size_t value_bytes, const struct id_ranges *ids, enum broker_access access)
{
    char path[sizeof "/proc/self/fd/2147483647"];
    struct stat st;
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    if (fstat(fd, &st) < 0) {
        return -1;
    }
    const bool is_own = id_ranges_inside(ids, false, st.st_uid) >= 0;
    const bool may_write = is_own && access == BROKER_WRITE;
    const bool is_valid = attribute_is_privileged(request.name);
    if (request.action == LIST_ATTRIBUTES) {
        return is_own ? list_hidden(path, true) : 0;
    }
    if (request.action == GET_ATTRIBUTE && is_own && is_valid) {
        return getxattr(path, request.name, answer.value, sizeof answer.value);
    }
    if (request.action == SET_ATTRIBUTE && may_write && is_valid) {
        return setxattr(path, request.name, request.value, value_bytes, 0);
    }
    if (request.action == REMOVE_ATTRIBUTE && may_write && is_valid) {
        return removexattr(path, request.name);
    }
    if (request.action == SET_FLAGS && may_write && (S_ISREG(st.st_mode) || S_ISDIR(st.st_mode))) {
        return file_flags_set(fd, request.flags) ? 0 : -1;
    }
    errno = EPERM;
    return -1;
}

/* Returns the request's file, or -1 if the child has exited or has sent anything but a request. */
static int receive_request(int socket, size_t *value_bytes)
{
    union control control;
    struct iovec data = {&request, sizeof request};
    struct msghdr message = {
        .msg_iov = &data, .msg_iovlen = 1, .msg_control = &control, .msg_controllen = sizeof control};
    const ssize_t size = TEMP_FAILURE_RETRY(recvmsg(socket, &message, MSG_CMSG_CLOEXEC));
    const struct cmsghdr *header = size >= (ssize_t)offsetof(struct request, value) ? CMSG_FIRSTHDR(&message) : NULL;
    int fd = -1;
    if (header != NULL && header->cmsg_type == SCM_RIGHTS && header->cmsg_len == CMSG_LEN(sizeof fd)) {
        memcpy(&fd, CMSG_DATA(header), sizeof fd);
        request.name[XATTR_NAME_MAX] = '\0';
        *value_bytes = (size_t)size - offsetof(struct request, value);
    }
    return fd;
}

void broker__serve(int socket, const struct id_ranges *ids, enum broker_access access)
{
    size_t value_bytes = 0;
    for (int fd = receive_request(socket, &value_bytes); fd >= 0; fd = receive_request(socket, &value_bytes)) {
        const ssize_t result = perform(fd, value_bytes, ids, access);
        const size_t size = offsetof(struct answer, value) + (result > 0 ? (size_t)result : 0);
        answer.error = result < 0 ? errno : 0;
        close(fd);
        if (TEMP_FAILURE_RETRY(send(socket, &answer, size, MSG_NOSIGNAL)) < 0) {
            return;
        }
    }
}

/* ---- the child ---- */

void broker__connect(int socket, bool has_hidden)
{
    parent = socket;
    may_have_hidden = has_hidden;
}

bool broker__handles(const char *name)
{
    return parent >= 0 && attribute_is_privileged(name);
}

static ssize_t exchange(int fd, size_t value_bytes)
{
    union control control = {
        .header = {.cmsg_len = CMSG_LEN(sizeof fd), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS}};
    struct iovec data = {&request, offsetof(struct request, value) + value_bytes};
    const struct msghdr message = {
        .msg_iov = &data, .msg_iovlen = 1, .msg_control = &control, .msg_controllen = sizeof control};
    memcpy(CMSG_DATA(&control.header), &fd, sizeof fd);
    if (TEMP_FAILURE_RETRY(sendmsg(parent, &message, MSG_NOSIGNAL)) < 0) {
        return -1;
    }
    const ssize_t size =
        TEMP_FAILURE_RETRY(recv(parent, &answer, sizeof answer, 0)) - (ssize_t)offsetof(struct answer, value);
    errno = size < 0 ? EPIPE : answer.error;
    return errno == 0 ? size : -1;
}

/* Sends the request, whose value has `value_bytes`. Returns the size of the answer's value, or -1 with errno. */
static ssize_t ask(struct file_reference file, enum action action, const char *name, size_t value_bytes)
{
    covey_assert(file.fd >= 0 || file.name != NULL);
    const int fd = file.fd >= 0 ? file.fd : open(file.name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return -1;
    }
    request.action = action;
    snprintf(request.name, sizeof request.name, "%s", name);
    const ssize_t size = exchange(fd, value_bytes);
    const int why = errno;
    if (fd != file.fd) {
        close(fd);
    }
    errno = why;
    return size;
}

static ssize_t copy_answer(ssize_t size, void *value, size_t capacity)
{
    if (size > (ssize_t)capacity) {
        errno = ERANGE;
        return -1;
    }
    if (size > 0) {
        memcpy(value, answer.value, (size_t)size);
    }
    return size;
}

ssize_t broker__list(struct file_reference file, char *names, size_t size)
{
    return may_have_hidden ? copy_answer(ask(file, LIST_ATTRIBUTES, "", 0), names, size) : 0;
}

ssize_t broker__get(struct file_reference file, const char *name, void *value, size_t size)
{
    return copy_answer(ask(file, GET_ATTRIBUTE, name, 0), value, size);
}

int broker__set(struct file_reference file, const char *name, const void *value, size_t size)
{
    if (!broker__handles(name)) {
        return file.fd >= 0 ? fsetxattr(file.fd, name, value, size, 0) : lsetxattr(file.name, name, value, size, 0);
    }
    if (size > sizeof request.value || strlen(name) > XATTR_NAME_MAX) {
        errno = E2BIG;
        return -1;
    }
    if (size > 0) {
        memcpy(request.value, value, size);
    }
    return (int)ask(file, SET_ATTRIBUTE, name, size);
}

int broker__remove(struct file_reference file, const char *name)
{
    if (!broker__handles(name)) {
        return file.fd >= 0 ? fremovexattr(file.fd, name) : lremovexattr(file.name, name);
    }
    return (int)ask(file, REMOVE_ATTRIBUTE, name, 0);
}

bool broker__set_flags(int fd, unsigned wanted)
{
    if (parent < 0 || ((wanted | file_flags_get(fd)) & FILE_FLAGS_LOCKS) == 0) {
        return file_flags_set(fd, wanted);
    }
    request.flags = wanted;
    return ask((struct file_reference){fd, NULL}, SET_FLAGS, "", 0) == 0;
}
