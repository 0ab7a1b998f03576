/* storage.images_volume and storage.backups_volume: this member keeps its image files and backups on custom
 * volumes. The leader reserves the volumes (server/services/volumes/serving.c), the agent moves the files, and then
 * the keys are stored. A note in the local database records that a move is in progress; after a crash, the next start
 * moves the files to where the stored keys say. Blocks until everything is copied. */
#include "server.h"

#include "covey/internal/v1/control.pb-c.h"
#include "proto/core/cleanup.h"
#include "server/agent/storage/own_folders.h"
#include "server/cluster/members.h"
#include "server/core/warnings/warnings.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

typedef Covey__Internal__V1__UseVolumesRequest Request;
typedef Covey__Internal__V1__UseVolumesResponse Response;

#define NOTE "own_volumes"
enum {
    PAUSE_MS = 5000,
    TRIES_MAX = 720, /* an hour */
    PATIENCE_S = 2,  /* how long to wait for a move; a small one ends sooner */
};

static pthread_mutex_t updating = PTHREAD_MUTEX_INITIALIZER;
static atomic_bool moving; /* the holder of the lock is moving files */

int server__update_begin(struct error *err)
{
    struct timespec until;
    do {
        clock_gettime(CLOCK_REALTIME, &until);
        until.tv_sec += PATIENCE_S;
        if (pthread_mutex_timedlock(&updating, &until) == 0) {
            return STATUS_OK;
        }
    } while (!atomic_load(&moving));
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The images or backups of this member are being moved: change its settings later");
}

void server__update_end(void)
{
    pthread_mutex_unlock(&updating);
}

/* Asks the leader to reserve the volumes. Returns NULL on error. */
static const Response *reserve_volumes(const struct own_volumes *wanted, bool more, bool images_lost,
                                       struct arena *arena, struct error *err)
{
    ProtobufCMessage *response = NULL;
    Request request = COVEY__INTERNAL__V1__USE_VOLUMES_REQUEST__INIT;
    struct rpc_channel *self = member_channel(the_daemon, daemon_id(the_daemon), err);
    if (self == NULL) {
        return NULL;
    }
    request.member = daemon_id(the_daemon);
    request.images = (char *)wanted->images;
    request.backups = (char *)wanted->backups;
    request.more = more;
    request.images_lost = images_lost;
    int status = rpc_unary(self, "covey.internal.v1.Control", "UseVolumes", &request.base, &response, arena, NULL, err);
    rpc_channel_unref(self);
    return status == STATUS_OK ? (const Response *)response : NULL;
}

static int move_directory(const char *folder, enum warning_kind kind, const Covey__Internal__V1__VolumeSpec *volume,
                          bool *lost, struct error *err)
{
    atomic_store(&moving, true);
    const int status = host_folder_move(the_daemon->host, folder, volume, lost, err);
    atomic_store(&moving, false);
    if (status != STATUS_OK) {
        return error_prefix(err, "Failed to move the %s", folder);
    }
    if (*lost) {
        struct error why = ERROR_INIT;
        const struct warning warning = {.kind = kind,
                                        .message = "The volume that held them is gone or cannot be mounted"};
        log_warn("server.own_volumes", "lost=%s text=\"%s\"", folder, warning.message);
        if (warnings_report(the_daemon, &warning, &why) != STATUS_OK) {
            log_warn("server.own_volumes", "error=\"%s\"", why.text);
        }
    }
    return STATUS_OK;
}

static int move_to_volumes(const struct own_volumes *wanted, struct arena *arena, struct error *err)
{
    const Response *volumes = reserve_volumes(wanted, true, false, arena, err);
    bool lost = false;
    if (volumes == NULL || move_directory("images", WARNING_IMAGES_LOST, volumes->images, &lost, err) != STATUS_OK ||
        (lost && reserve_volumes(wanted, true, true, arena, err) == NULL) ||
        move_directory("backups", WARNING_BACKUPS_LOST, volumes->backups, &lost, err) != STATUS_OK) {
        return (int)err->code;
    }
    return reserve_volumes(wanted, false, false, arena, err) != NULL ? STATUS_OK : (int)err->code;
}

static int apply_volumes(const struct own_volumes *wanted, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return move_to_volumes(wanted, &arena, err);
}

int server__place_own(const struct own_volumes *before, const struct own_volumes *after, struct error *err)
{
    *err = (struct error)ERROR_INIT;
    struct error undone = ERROR_INIT;
    if (local_state_set(the_daemon->local, NOTE, "moving", err) != STATUS_OK) {
        return (int)err->code;
    }
    if (apply_volumes(after, err) == STATUS_OK) {
        return STATUS_OK;
    }
    if (apply_volumes(before, &undone) == STATUS_OK) {
        server__own_placed();
    } else {
        log_warn("server.own_volumes", "error=\"%s\"", undone.text); /* the next start retries */
    }
    return (int)err->code;
}

void server__own_placed(void)
{
    struct error err = ERROR_INIT;
    char *note = local_state_get(the_daemon->local, NOTE);
    if (note != NULL && local_state_set(the_daemon->local, NOTE, NULL, &err) != STATUS_OK) {
        log_warn("server.own_volumes", "error=\"%s\"", err.text);
    }
    free(note);
}

/* Moves the files to where the stored keys say, whatever happened before. */
static void *apply_stored_keys(void *ud)
{
    struct error err = ERROR_INIT;
    int status = STATUS_UNAVAILABLE;
    for (int i = 0; i < TRIES_MAX && status != STATUS_OK; i++) {
        pthread_mutex_lock(&updating);
        char *images = local_config_get(the_daemon->local, "storage.images_volume"),
             *backups = local_config_get(the_daemon->local, "storage.backups_volume");
        status = apply_volumes(
            &(const struct own_volumes){images != NULL ? images : "", backups != NULL ? backups : ""}, &err);
        if (status == STATUS_OK) {
            server__own_placed();
        }
        pthread_mutex_unlock(&updating);
        free(images);
        free(backups);
        if (status != STATUS_OK && !background_pause(PAUSE_MS)) {
            return NULL;
        }
    }
    if (status != STATUS_OK) {
        log_warn("server.own_volumes", "error=\"%s\"", err.text);
    }
    return NULL;
}

void server__own_volumes_ready(struct daemon *daemon)
{
    char *images = local_config_get(daemon->local, "storage.images_volume"),
         *backups = local_config_get(daemon->local, "storage.backups_volume"),
         *note = local_state_get(daemon->local, NOTE);
    if (!str_empty(images) || !str_empty(backups) || note != NULL) {
        background_start("own volumes", apply_stored_keys, NULL);
    }
    free(images);
    free(backups);
    free(note);
}
