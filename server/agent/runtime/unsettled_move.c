/* See unsettled_move.h. */
#include "unsettled_move.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define RECORD_FILE "move.json"

json_t *unsettled_move__read(const struct host *host, const char *key)
{
    char *path = runtime_file(host, key, RECORD_FILE);
    json_t *record = json_load_file(path, 0, NULL);
    free(path);
    return record;
}

int unsettled_move__write(const struct host *host, const char *key, const json_t *record, struct error *err)
{
    char *path = runtime_file(host, key, RECORD_FILE), *text = json_dumps(record, JSON_COMPACT);
    const int status = text != NULL ? file_write_atomic(path, text, strlen(text), 0600, err)
                                    : error_set(err, STATUS_INVALID_ARGUMENT, "The ID of the move is not UTF-8");
    free(text);
    free(path);
    return status;
}

int unsettled_move__remove(const struct host *host, const char *key, struct error *err)
{
    char *path = runtime_directory(host, key);
    const int directory = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int status = STATUS_OK;
    if ((directory < 0 || unlinkat(directory, RECORD_FILE, 0) < 0 || fsync(directory) < 0) && errno != ENOENT) {
        status = error_errno(err, errno, "Failed to remove %s/" RECORD_FILE, path);
    }
    if (directory >= 0) {
        close(directory);
    }
    free(path);
    return status;
}

int unsettled_move__admit(const struct host *host, const char *key, const char *move, struct error *err)
{
    json_t *record = unsettled_move__read(host, key);
    const bool admitted =
        record == NULL || (move != NULL && str_eq(json_string_value(json_object_get(record, "move")), move));
    json_decref(record);
    return admitted ? STATUS_OK
                    : error_set(err, STATUS_FAILED_PRECONDITION,
                                "The virtual machine is waiting for the leader to decide its live move");
}

int unsettled_move__admit_change(const struct host *host, const char *key, struct error *err)
{
    return unsettled_move__admit(host, key, NULL, ERROR_IGNORED) == STATUS_OK
               ? STATUS_OK
               : error_because(err, CAUSE_BUSY, STATUS_UNAVAILABLE, "The virtual machine is busy with a live move");
}
