/* See sandbox.h. A child creates the namespaces. Its own child is their first process and executes the program, so
 * everything that the program starts ends with it. */
#include "sandbox.h"

#include "confine.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum { EXIT_NOT_STARTED = 127, WATCH_MS = 100, MESSAGES_BYTES_MAX = 16 * 1024 };

/* A clone of a shared mount is a peer of the original, so what is mounted on it would appear on the host. */
static int clone_tree(int directory, const char *path)
{
    struct mount_attr private = {.propagation = MS_PRIVATE};
    const int tree = open_tree(directory, path, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_EMPTY_PATH | AT_RECURSIVE);
    if (tree >= 0 && mount_setattr(tree, "", AT_EMPTY_PATH | AT_RECURSIVE, &private, sizeof private) < 0) {
        close(tree);
        return -1;
    }
    return tree;
}

int sandbox__clone(int file)
{
    return file < 0 ? -1 : clone_tree(file, "");
}

static bool mount_tree(int tree, const char *name)
{
    struct stat st;
    return fstat(tree, &st) == 0 && (S_ISDIR(st.st_mode) ? mkdir(name, 0700) : mknod(name, S_IFREG | 0600, 0)) == 0 &&
           move_mount(tree, "", AT_FDCWD, name, MOVE_MOUNT_F_EMPTY_PATH) == 0;
}

int sandbox__attach(int tree, const char *name, bool read_only, struct error *err)
{
    struct mount_attr attributes = {.attr_set = MOUNT_ATTR_NODEV | (read_only ? MOUNT_ATTR_RDONLY : 0)};
    if (!mount_tree(tree, name) || mount_setattr(AT_FDCWD, name, AT_RECURSIVE, &attributes, sizeof attributes) < 0) {
        return error_errno(err, errno, "Failed to mount %s in the sandbox", name);
    }
    return STATUS_OK;
}

static int enter_root(const struct sandbox *sandbox, struct error *err)
{
    static const char *const links[][2] = {{"usr/bin", "bin"}, {"usr/lib", "lib"}, {"usr/lib64", "lib64"}};
    const int usr = clone_tree(AT_FDCWD, "/usr"), null = clone_tree(AT_FDCWD, "/dev/null");
    if (helper__make_root(MS_NOSUID | MS_NODEV, "size=64k,mode=0755", err) != STATUS_OK ||
        sandbox__attach(usr, "usr", true, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool created = mkdir("dev", 0755) == 0 && chmod("dev", 0755) == 0 && mount_tree(null, "dev/null");
    for (size_t i = 0; i < countof(links) && created; i++) {
        created = symlink(links[i][0], links[i][1]) == 0;
    }
    if (!created) {
        return error_errno(err, errno, "Failed to create the root directory of the sandbox");
    }
    if (sandbox->attach(sandbox->ud, err) != STATUS_OK) {
        return (int)err->code;
    }
    return helper__pivot_root(err);
}

[[noreturn]] static void exit_with(int messages, const struct error *err)
{
    dprintf(messages, "%s\n", err->text);
    _exit(EXIT_NOT_STARTED);
}

[[noreturn]] static void run_child(const struct sandbox *sandbox, int messages)
{
    struct error err = ERROR_INIT;
    if (helper__limit(sandbox->memory_bytes, CLONE_NEWPID, &err) != STATUS_OK) {
        exit_with(messages, &err);
    }
    const pid_t pid = fork();
    if (pid == 0) {
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && enter_root(sandbox, &err) == STATUS_OK) {
            sandbox->execute(sandbox->ud, messages, &err);
        }
        exit_with(messages, &err);
    }
    int status = 0;
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    if (pid > 0 && WIFSIGNALED(status)) {
        kill(getpid(), SIGKILL);
    }
    _exit(pid > 0 ? WEXITSTATUS(status) : EXIT_NOT_STARTED);
}

int sandbox__start(struct sandbox *sandbox, struct error *err)
{
    int messages[2];
    if (pipe2(messages, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    sandbox->pid = fork();
    if (sandbox->pid == 0) {
        run_child(sandbox, messages[1]);
    }
    const int why = errno;
    close(messages[1]);
    sandbox->messages = messages[0];
    if (sandbox->pid < 0) {
        close(messages[0]);
        return error_errno(err, why, "Failed to fork");
    }
    return STATUS_OK;
}

/* Returns false at the end of the messages. A flood of complete lines is reduced to its cause. */
static bool read_message(struct sandbox *sandbox, struct buf *text)
{
    char chunk[4096];
    if (poll(&(struct pollfd){.fd = sandbox->messages, .events = POLLIN}, 1, WATCH_MS) <= 0) {
        return true;
    }
    const ssize_t n = read(sandbox->messages, chunk, sizeof chunk);
    const bool more = n > 0 || (n < 0 && errno == EINTR);
    if (text->len > MESSAGES_BYTES_MAX) {
        const char *end = memrchr(text->data + text->len - sizeof chunk, '\n', sizeof chunk);
        char *shorter = xasprintf("%s%s", program_cause(text->data, sandbox->cause), end != NULL ? end : "\n");
        text->len = 0;
        buf_puts(text, shorter);
        free(shorter);
    }
    buf_add(text, chunk, n > 0 ? (size_t)n : 0);
    return more;
}

int sandbox__wait(struct sandbox *sandbox, struct error *err)
{
    struct buf text = {0};
    int status = STATUS_OK;
    while (status == STATUS_OK && read_message(sandbox, &text)) {
        status = sandbox->watch != NULL ? sandbox->watch(sandbox->ud, err) : STATUS_OK;
    }
    if (status != STATUS_OK) {
        kill(sandbox->pid, SIGKILL);
    }
    program_cause(text.data, sandbox->cause);
    buf_free(&text);
    close(sandbox->messages);
    while (waitpid(sandbox->pid, &sandbox->wait_status, 0) < 0 && errno == EINTR) {
    }
    return status;
}
