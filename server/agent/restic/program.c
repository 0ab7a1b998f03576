/* See program.h. Versions before 0.18 fill the holes of files, alter link targets that are not UTF-8, or lack options
 * and exit codes that covey needs. */
#include "program.h"

#include "server/agent/system/tools.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MINOR_VERSION_MIN = 18, VERSION_BYTES = 32 };

#define HOW_TO_GET                                                                                                     \
    "Install restic 0.18 or later. Debian 13 has it; on Debian 12, put the program from Debian 13, conda-forge or "    \
    "restic's own releases into /usr/local/bin"

/* Starting restic takes a while, so the version is read again only when the file has changed. */
static struct {
    pthread_mutex_t lock; /* protects the rest */
    struct stat file;
    char version[VERSION_BYTES];
} known = {.lock = PTHREAD_MUTEX_INITIALIZER};

static char *search_program(struct stat *file)
{
    const char *given = getenv("COVEY_RESTIC");
    if (given != NULL && *given != '\0') {
        return stat(given, file) == 0 ? xstrdup(given) : NULL;
    }
    for (const char *at = HOST_TOOLS_PATH; *at != '\0'; at += strspn(at, ":")) {
        const size_t length = strcspn(at, ":");
        char *path = xasprintf("%.*s/restic", (int)length, at);
        if (access(path, X_OK) == 0 && stat(path, file) == 0) {
            return path;
        }
        free(path);
        at += length;
    }
    return NULL;
}

static bool is_same_file(const struct stat *a, const struct stat *b)
{
    return a->st_dev == b->st_dev && a->st_ino == b->st_ino && a->st_ctim.tv_sec == b->st_ctim.tv_sec &&
           a->st_ctim.tv_nsec == b->st_ctim.tv_nsec;
}

static int read_version(const char *path, const struct stat *file, char version[VERSION_BYTES], struct error *err)
{
    pthread_mutex_lock(&known.lock);
    snprintf(version, VERSION_BYTES, "%s", is_same_file(file, &known.file) ? known.version : "");
    pthread_mutex_unlock(&known.lock);
    if (*version != '\0') {
        return STATUS_OK;
    }
    struct buf text = {0};
    int status = tool__run((const char *const[]){path, "version", NULL}, NULL, &text, err);
    if (status == STATUS_OK && (text.data == NULL || sscanf(text.data, "restic %31[0-9.]", version) != 1)) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "%s reports no version. " HOW_TO_GET, path);
    }
    buf_free(&text);
    if (status != STATUS_OK) {
        return status;
    }
    pthread_mutex_lock(&known.lock);
    known.file = *file;
    snprintf(known.version, sizeof known.version, "%s", version);
    pthread_mutex_unlock(&known.lock);
    return STATUS_OK;
}

static int check_program(const char *path, const struct stat *file, char version[VERSION_BYTES], struct error *err)
{
    if (path == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "restic is not installed. " HOW_TO_GET);
    }
    if (read_version(path, file, version, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *rest = NULL;
    if (strtol(version, &rest, 10) == 0 && (*rest != '.' || strtol(rest + 1, NULL, 10) < MINOR_VERSION_MIN)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "restic %s is too old. " HOW_TO_GET, version);
    }
    return STATUS_OK;
}

char *restic_find(struct error *err)
{
    struct stat file = {0};
    char version[VERSION_BYTES] = "";
    char *path = search_program(&file);
    if (check_program(path, &file, version, err) != STATUS_OK) {
        free(path);
        return NULL;
    }
    return path;
}

int host_restic_check(char **version, struct error *err)
{
    struct stat file = {0};
    char found[VERSION_BYTES] = "";
    char *path = search_program(&file);
    const int status = check_program(path, &file, found, err);
    *version = *found != '\0' ? xstrdup(found) : NULL;
    free(path);
    return status;
}
