/* Runs the hooks of a freeze. Like those of qemu-guest-agent, they get the argument `freeze` or `thaw`, and may leave a
 * process behind that holds a database's lock in between. */
#include "agent.h"
#include "proto/core/program.h"
#include <dirent.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define HOOK_DIRECTORY "/etc/covey/freeze-hook.d"

enum { HOOK_MS_MAX = 30 * 1000, HOOK_POLL_MS = 10 };

/* Editors and package managers leave such files behind. */
static int is_hook_name(const struct dirent *entry)
{
    const char *name = entry->d_name;
    return name[0] != '.' && name[strlen(name) - 1] != '~' && strstr(name, ".dpkg-") == NULL &&
           strstr(name, ".rpm") == NULL;
}

void freeze_hooks__find(struct freeze_hooks *out)
{
    struct dirent **entries = NULL;
    const int count = scandir(HOOK_DIRECTORY, &entries, is_hook_name, alphasort);
    *out = (struct freeze_hooks){.paths = xcalloc(count > 0 ? (size_t)count : 1, sizeof *out->paths)};
    for (int i = 0; i < count; i++) {
        struct stat st;
        char *path = xasprintf(HOOK_DIRECTORY "/%s", entries[i]->d_name);
        if (stat(path, &st) == 0 && S_ISREG(st.st_mode) && (st.st_mode & S_IXUSR) != 0) {
            out->paths[out->count++] = path;
        } else {
            free(path);
        }
        free(entries[i]);
    }
    free(entries);
}

static int run_hook(const char *path, const char *action, struct error *err)
{
    static const int fds[] = {PROGRAM_FD_NULL, PROGRAM_FD_INHERIT, PROGRAM_FD_INHERIT};
    const char *const argv[] = {path, action, NULL};
    const int64_t until_ms = time_mono_ms() + HOOK_MS_MAX;
    pid_t pid = 0;
    int result = 0;
    const int reason =
        program_start(&(struct program){.argv = argv, .fds = fds, .fd_count = 3, .isolated = true}, &pid);
    if (reason != 0) {
        return error_errno(err, reason, "Failed to run the hook %s", path);
    }
    while (waitpid(pid, &result, WNOHANG) == 0) {
        if (time_mono_ms() >= until_ms) {
            kill(-pid, SIGKILL);
            return error_set(err, STATUS_DEADLINE_EXCEEDED, "The hook %s has not ended within %d s", path,
                             HOOK_MS_MAX / 1000);
        }
        poll(NULL, 0, HOOK_POLL_MS);
    }
    if (result != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The hook %s has failed with the status %d", path,
                         WIFEXITED(result) ? WEXITSTATUS(result) : 128 + WTERMSIG(result));
    }
    return STATUS_OK;
}

int freeze_hooks__freeze(struct freeze_hooks *hooks, struct error *err)
{
    while (hooks->started < hooks->count) {
        if (run_hook(hooks->paths[hooks->started++], "freeze", err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

void freeze_hooks__thaw(struct freeze_hooks *hooks)
{
    while (hooks->started > 0) {
        struct error err = ERROR_INIT;
        if (run_hook(hooks->paths[--hooks->started], "thaw", &err) != STATUS_OK) {
            log_warn("agent.thaw", "error=\"%s\"", err.text);
        }
    }
}
