/* See program.h. */
#include "program.h"
#include "core.h"
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static char *executable_path(const char *directory, const char *subdirectory, const char *name)
{
    char *path = xasprintf("%s%s/%s", directory, subdirectory, name);
    if (access(path, X_OK) == 0) {
        return path;
    }
    free(path);
    return NULL;
}

static char *find_near_self(const char *name)
{
    char directory[PATH_MAX];
    const ssize_t length = readlink("/proc/self/exe", directory, sizeof directory - 1);
    directory[length > 0 ? length : 0] = '\0';
    char *slash = strrchr(directory, '/');
    if (slash == NULL) {
        return NULL;
    }
    *slash = '\0';
    char *path = executable_path(directory, "", name);
    while (path == NULL && slash != NULL) {
        *slash = '\0';
        path = executable_path(directory, "/libexec/covey", name);
        slash = strrchr(directory, '/');
    }
    return path;
}

char *program_find(const char *name, struct error *err)
{
    const char *libexec = getenv("COVEY_LIBEXEC");
    char *path = str_empty(libexec) ? NULL : executable_path(libexec, "", name);
    if (path == NULL) {
        path = find_near_self(name);
    }
    if (path == NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The program %s was not found (set COVEY_LIBEXEC to its directory)",
                  name);
    }
    return path;
}

static int add_descriptors(const struct program *program, posix_spawn_file_actions_t *actions)
{
    for (int i = 0; i < (int)program->fd_count; i++) {
        const int fd = program->fds[i];
        int failed = 0;
        if (fd == PROGRAM_FD_NULL) {
            failed = posix_spawn_file_actions_addopen(actions, i, "/dev/null", O_RDWR, 0);
        } else if (fd != PROGRAM_FD_INHERIT) {
            failed = posix_spawn_file_actions_adddup2(actions, fd, i);
        }
        if (failed != 0) {
            return failed;
        }
    }
    return posix_spawn_file_actions_addclosefrom_np(actions, program->fd_count > 3 ? (int)program->fd_count : 3);
}

static int spawn_with_actions(const struct program *program, const posix_spawn_file_actions_t *actions, pid_t *pid)
{
    posix_spawnattr_t attributes;
    int failed = posix_spawnattr_init(&attributes);
    if (failed != 0) {
        return failed;
    }
    sigset_t none;
    sigset_t all;
    sigemptyset(&none);
    sigfillset(&all);
    posix_spawnattr_setsigmask(&attributes, &none);
    posix_spawnattr_setsigdefault(&attributes, &all);
    int flags = POSIX_SPAWN_SETSIGMASK | (program->isolated ? POSIX_SPAWN_SETSIGDEF : 0);
    if (program->new_session) {
        flags |= POSIX_SPAWN_SETSID;
    } else if (program->isolated) {
        flags |= POSIX_SPAWN_SETPGROUP;
    }
    posix_spawnattr_setflags(&attributes, (short)flags);
    failed = posix_spawnp(pid, program->path != NULL ? program->path : program->argv[0], actions, &attributes,
                          (char *const *)program->argv, program->env != NULL ? (char *const *)program->env : environ);
    posix_spawnattr_destroy(&attributes);
    return failed;
}

int program_start(const struct program *program, pid_t *pid)
{
    posix_spawn_file_actions_t actions;
    int failed = posix_spawn_file_actions_init(&actions);
    if (failed != 0) {
        return failed;
    }
    failed = add_descriptors(program, &actions);
    if (failed == 0) {
        failed = spawn_with_actions(program, &actions, pid);
    }
    posix_spawn_file_actions_destroy(&actions);
    return failed;
}

/* ---- the cause of a failure ---- */

static bool matches_any(const char *line, const char *const *patterns)
{
    while (*patterns != NULL && fnmatch(*patterns, line, FNM_CASEFOLD) != 0) {
        patterns++;
    }
    return *patterns != NULL;
}

/* A long line loses its middle, because the reason follows the path or the option that a program quotes. Returns the
 * length of the copy. */
static size_t copy_line(const char *line, size_t length, char out[PROGRAM_CAUSE_BYTES])
{
    enum { HALF_BYTES = (PROGRAM_CAUSE_BYTES - sizeof "...") / 2 };
    const int kept = length < PROGRAM_CAUSE_BYTES ? snprintf(out, PROGRAM_CAUSE_BYTES, "%.*s", (int)length, line)
                                                  : snprintf(out, PROGRAM_CAUSE_BYTES, "%.*s...%.*s", HALF_BYTES, line,
                                                             HALF_BYTES, line + length - HALF_BYTES);
    for (char *c = out; *c != '\0'; c++) {
        *c = (char)((unsigned char)*c < ' ' ? ' ' : *c);
    }
    return (size_t)kept;
}

const char *program_cause(const char *messages, char out[PROGRAM_CAUSE_BYTES])
{
    static const char *const noise[] = {"warning:*",
                                        "*: warning:*",
                                        "\\[* WARN *",
                                        "\\[* INFO *",
                                        "usage:*",
                                        "file has vanished:*",
                                        "*try *--help*",
                                        "* [0-9].[0-9]* (*-*-[0-9][0-9][0-9][0-9])", /* the banner of e2fsprogs */
                                        NULL};
    static const char *const errors[] = {"*error*",  "*fail*",   "*fatal*",   "*cannot*",
                                         "*unable*", "*denied*", "*invalid*", NULL};
    bool has_cause = false;
    *out = '\0';
    for (const char *at = messages != NULL ? messages : ""; *(at += strspn(at, " \t\r\n")) != '\0';) {
        char line[PROGRAM_CAUSE_BYTES];
        const size_t length = strcspn(at, "\r\n"), kept = copy_line(at, length, line);
        at += length;
        const bool is_noise = matches_any(line, noise), is_error = !is_noise && matches_any(line, errors);
        const size_t used = strlen(out);
        if (used == 0 || (!has_cause && !is_noise)) {
            memcpy(out, line, kept + 1);
            has_cause = !is_noise;
        } else if (is_error) {
            const size_t start = used + 2 + kept < PROGRAM_CAUSE_BYTES ? used + 2 : 0;
            if (start > 0) {
                out[used] = ';';
                out[used + 1] = ' ';
            }
            memcpy(out + start, line, kept + 1);
        }
        if (is_error) {
            break;
        }
    }
    return out;
}
