/* Finds out whether this host has QEMU, and which. */
#include "machine.h"
#include "proto/core/program.h"
#include "server/agent/system/step.h"
#include <glob.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <unistd.h>

enum { VERSION_MS_MAX = 10 * 1000, VERSION_BYTES_MAX = 4096, VERSION_TEXT_BYTES = 32 };

const char *machine__find_qemu(struct error *err)
{
    /* QEMU sees only /usr of the host. */
    static const char *const paths[] = {"/usr/local/bin/qemu-system-x86_64", "/usr/bin/qemu-system-x86_64"};
    struct utsname system;
    if (uname(&system) < 0 || !str_eq(system.machine, "x86_64")) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Virtual machines need an x86_64 host");
        return NULL;
    }
    for (size_t i = 0; i < countof(paths); i++) {
        if (access(paths[i], X_OK) == 0) {
            return paths[i];
        }
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "QEMU is not installed: install the package qemu-system-x86");
    return NULL;
}

static bool has_module_file(const char *name)
{
    glob_t found = {0};
    char *pattern = xasprintf("/usr/{,local/}lib*/{,*/}qemu/%s.so", name);
    const bool exists = glob(pattern, GLOB_BRACE | GLOB_NOSORT, NULL, &found) == 0;
    globfree(&found);
    free(pattern);
    return exists;
}

bool machine__has_module(const char *name)
{
    return has_module_file(name) || !has_module_file("*");
}

static int read_version(const char *qemu, char out[VERSION_TEXT_BYTES], struct error *err)
{
    const char *const argv[] = {qemu, "-version", NULL};
    struct process_result result = {0};
    if (process_run(argv, NULL, NULL, VERSION_BYTES_MAX, (int64_t)VERSION_MS_MAX * host_patience, &result, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const bool found = result.out.data != NULL && sscanf(result.out.data, "QEMU emulator version %31[0-9.]", out) == 1;
    char cause[PROGRAM_CAUSE_BYTES];
    const int status = found ? STATUS_OK
                             : error_set(err, STATUS_FAILED_PRECONDITION, "%s does not run: %s", qemu,
                                         program_cause(result.err.data, cause));
    process_result_free(&result);
    return status;
}

/* QEMU runs only when its file has changed. */
static char *cached_version(const char *qemu, struct error *err)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static char known[VERSION_TEXT_BYTES];
    static struct stat seen;
    struct stat now = {0};
    pthread_mutex_lock(&lock);
    const bool current = stat(qemu, &now) == 0 && now.st_ino == seen.st_ino && now.st_ctime == seen.st_ctime;
    char *version = NULL;
    if (current || read_version(qemu, known, err) == STATUS_OK) {
        seen = now;
        version = xstrdup(known);
    }
    pthread_mutex_unlock(&lock);
    return version;
}

char *machine__version(struct host *host, json_t **features, struct error *err)
{
    struct arena arena;
    struct firmware firmware;
    arena_init(&arena);
    *features = NULL;
    const char *qemu = machine__find_qemu(err);
    const bool complete = qemu != NULL && firmware__find("", false, &arena, &firmware, err) == STATUS_OK;
    char *version = complete ? cached_version(qemu, err) : NULL;
    arena_clear(&arena);
    return version;
}
