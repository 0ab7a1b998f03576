/* The two files of a member. Each is a packed BootList. They are not in the local database, because a file can be
 * deleted even on a full disk. */
#include "private.h"

#include <errno.h>
#include <pthread.h>
#include <unistd.h>

/* Only the lists that reach one process are compared, because a recovery may set the revision back. */
static struct {
    pthread_mutex_t lock; /* protects the rest, and is held while the list is written */
    uint64_t epoch, revision;
} newest = {.lock = PTHREAD_MUTEX_INITIALIZER};

static char *path_of(enum boot_file file)
{
    return xasprintf("%s/%s", the_daemon->dir, file == BOOT_FILE_LIST ? "boot-list" : "boot-starts");
}

bool boot__file_exists(enum boot_file file)
{
    AUTO(free_memory) char *path = path_of(file);
    return access(path, F_OK) == 0 || errno != ENOENT;
}

BootList *boot__load(enum boot_file file, struct arena *arena)
{
    AUTO(free_memory) char *path = path_of(file);
    AUTO(buf_free) struct buf data = {0};
    struct error err = ERROR_INIT;
    BootList *list = NULL;
    if (boot__file_exists(file) && file_read(path, CODEC_MESSAGE_MAX, &data, &err) == STATUS_OK) {
        list = (BootList *)codec_unpack(&covey__internal__v1__boot_list__descriptor, (const uint8_t *)data.data,
                                        data.len, arena, &err);
    }
    if (err.code != STATUS_OK) {
        log_warn("instances.without_quorum", "path=%s error=\"%s\"", path, err.text);
    }
    if (list == NULL || list->member != daemon_id(the_daemon)) {
        list = arena_alloc(arena, sizeof *list);
        covey__internal__v1__boot_list__init(list);
        list->member = daemon_id(the_daemon);
    }
    return list;
}

int boot__remove(enum boot_file file, struct error *err)
{
    AUTO(free_memory) char *path = path_of(file);
    if (unlink(path) < 0) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to delete %s", path);
    }
    return file_sync_parent(path, err);
}

static int write_file(enum boot_file file, const BootList *list, struct arena *arena, struct error *err)
{
    AUTO(free_memory) char *path = path_of(file);
    const ProtobufCBinaryData packed = boot__pack(list, arena);
    return file_write_atomic(path, packed.data, packed.len, 0600, err);
}

int boot__store_starts(const BootList *starts, struct arena *arena, struct error *err)
{
    return starts->n_entries == 0 ? boot__remove(BOOT_FILE_STARTS, err)
                                  : write_file(BOOT_FILE_STARTS, starts, arena, err);
}

/* An empty list is kept if it replaces another, because it tells other members that their instances are gone. */
static int store_list_locked(const BootList *list, struct arena *arena, struct error *unwritten, struct error *err)
{
    if (list->epoch < newest.epoch || (list->epoch == newest.epoch && list->revision < newest.revision)) {
        return STATUS_OK;
    }
    newest.epoch = list->epoch;
    newest.revision = list->revision;
    if ((list->n_entries == 0 && !boot__file_exists(BOOT_FILE_LIST)) ||
        write_file(BOOT_FILE_LIST, list, arena, unwritten) == STATUS_OK) {
        return STATUS_OK;
    }
    return boot__remove(BOOT_FILE_LIST, err);
}

int boot__store_list(const BootList *list, struct arena *arena, struct error *unwritten, struct error *err)
{
    pthread_mutex_lock(&newest.lock);
    const int status = store_list_locked(list, arena, unwritten, err);
    pthread_mutex_unlock(&newest.lock);
    return status;
}
