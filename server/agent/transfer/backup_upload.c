/* Sends the parts of backup files to buckets, with covey-download. The leader directs each upload. */
#include "backups.h"

#include "backup_files.h"
#include "server/agent/images/download.h"
#include <pthread.h>
#include <stdcountof.h>
#include <stdlib.h>

enum { PARTS_AT_ONCE_MAX = 4 }; /* each is held in memory */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the counters */
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static uint64_t arrived, ended;

/* Runs the helper when it is this part's turn. Takes `command`. */
static int put_part(json_t *command, json_t **answer, struct error *err)
{
    pthread_mutex_lock(&lock);
    for (const uint64_t turn = arrived++; turn >= ended + PARTS_AT_ONCE_MAX;) {
        pthread_cond_wait(&changed, &lock);
    }
    pthread_mutex_unlock(&lock);
    const bool is_whole =
        json_is_true(json_object_get(command, "whole")); /* a small file, without a multipart upload */
    const int status = host_run_bucket_request(is_whole ? "s3-put" : "s3-put-part", command, answer, err);
    pthread_mutex_lock(&lock);
    ended++;
    pthread_cond_broadcast(&changed);
    pthread_mutex_unlock(&lock);
    return status;
}

int backups__upload_part(struct host *host, const Covey__Internal__V1__UploadBackupPartRequest *request,
                         struct arena *arena, Covey__Internal__V1__UploadBackupPartResponse *out, struct error *err)
{
    static const char *const paths[] = {"append_to", "stream", "sends"};
    char *path = host_backup_path(host, request->id, err);
    if (path == NULL) {
        return (int)err->code;
    }
    json_t *command = json_object(), *answer = NULL;
    json_object_update_new(command, json_loads(request->command, 0, NULL));
    for (size_t i = 0; i < countof(paths); i++) { /* the request chooses the backup, and no other file */
        json_object_del(command, paths[i]);
    }
    json_object_set_new(command, "read_from", json_string(path));
    free(path);
    crash_point("backup:part-read");
    if (put_part(command, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *etag = json_string_value(json_object_get(answer, "etag"));
    out->etag = arena_strdup(arena, etag != NULL ? etag : "");
    out->bytes = json_integer_value(json_object_get(answer, "bytes"));
    out->last = json_is_true(json_object_get(answer, "last"));
    json_decref(answer);
    return STATUS_OK;
}
