/* Streams between two ZFS pools. A stream is the output of `zfs send`, followed by a tar archive of the files beside
 * `rootfs`. ZFS sends differences only between snapshots with a common history, and a covey snapshot is a clone. The
 * ZFS snapshot from which it was cloned is therefore sent in its place. Any thread. */
#include "zfs.h"

#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define TAR "tar --numeric-owner --acls --xattrs --xattrs-include='*' -f - -C \"$1\""

/* Returns the ZFS snapshot that has the content of a dataset, or NULL if none is known. The caller frees it. */
static char *find_content(const char *dataset)
{
    char *name = zfs__property(ZFS_CONTENT, dataset);
    if (*name != '@') {
        free(name);
        return NULL;
    }
    char *snapshot = zfs__property("origin", dataset);
    if (!str_eq(strchr(snapshot, '@'), name)) { /* the dataset was promoted, and has taken over the snapshot */
        free(snapshot);
        snapshot = xasprintf("%s%s", dataset, name);
    }
    free(name);
    return snapshot;
}

/* The same for the result of zfs__snapshot_to_send(). */
static int snapshot_of_still(const char *still, char **snapshot, struct error *err)
{
    struct own_mount mount;
    if (own_mount__read(still, &mount, err) != STATUS_OK) {
        return (int)err->code;
    }
    *snapshot = find_content(mount.device);
    own_mount__free(&mount);
    return *snapshot != NULL ? STATUS_OK : error_set(err, STATUS_NOT_FOUND, "%s has no ZFS snapshot", still);
}

char *zfs__content_of(const char *volume)
{
    char *snapshot = NULL;
    return snapshot_of_still(volume, &snapshot, ERROR_IGNORED) == STATUS_OK ? snapshot : NULL;
}

/* The clone is never mounted. It only keeps the snapshot from being destroyed. */
static int hold_snapshot(const char *snapshot, const char *clone, struct error *err)
{
    char *content = xasprintf(ZFS_CONTENT "=%s", strchr(snapshot, '@'));
    const int status = RUN(NULL, err, "zfs", "clone", "-o", content, snapshot, clone);
    free(content);
    return status;
}

static int hold_new_snapshot(const char *volume, const char *dataset, const char *clone, struct error *err)
{
    char *snapshot = xasprintf("%s@%s", dataset, strrchr(clone, '/') + 1);
    int status = zfs__flush(volume, err);
    if (status == STATUS_OK) {
        status = RUN(NULL, err, "zfs", "snapshot", snapshot);
    }
    if (status == STATUS_OK) {
        status = hold_snapshot(snapshot, clone, err);
        struct error why = ERROR_INIT;
        if (RUN(NULL, &why, "zfs", "destroy", "-d", snapshot) != STATUS_OK && status == STATUS_OK) {
            *err = why;
            status = (int)why.code;
        }
    }
    free(snapshot);
    return status;
}

static int hold_content(const char *volume, const char *dataset, const char *clone, struct error *err)
{
    char *snapshot = find_content(dataset);
    const int status =
        snapshot != NULL ? hold_snapshot(snapshot, clone, err) : hold_new_snapshot(volume, dataset, clone, err);
    free(snapshot);
    return status;
}

int zfs__snapshot_to_send(const char *path, const char *to, struct error *err)
{
    struct own_mount origin;
    struct own_mount mount;
    if (own_mount__read(path, &origin, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *slash = strrchr(origin.device, '/');
    char *parent = xasprintf("%.*s", slash != NULL ? (int)(slash - origin.device) : 0, origin.device);
    zfs__name_volume(parent, &mount);
    const bool made = pool_dir__create_volume(to, err) == STATUS_OK && own_mount__write(to, &mount, err) == STATUS_OK &&
                      hold_content(path, origin.device, mount.device, err) == STATUS_OK &&
                      own_mount__copy_metadata(path, to, err) == STATUS_OK;
    free(parent);
    own_mount__free(&origin);
    own_mount__free(&mount);
    return made ? STATUS_OK : (int)err->code;
}

/* Any change writes at least one block. Without an answer, the property is "". */
static bool is_unwritten_since(const char *dataset, const char *snapshot)
{
    char *property = xasprintf("written%s", strchr(snapshot, '@'));
    char *written = zfs__property(property, dataset);
    const bool unwritten = str_eq(written, "0");
    free(written);
    free(property);
    return unwritten;
}

/* ZFS counts only the transaction groups that are on the disk. Syncing an idle pool writes nothing. */
bool zfs__equals_clone(const char *path, const char *clone)
{
    struct own_mount mount;
    char *snapshot = NULL;
    if (own_mount__read(path, &mount, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    char *pool = xasprintf("%.*s", (int)strcspn(mount.device, "/"), mount.device);
    char *own_snapshots = xasprintf("%s@", mount.device);
    const bool equal = snapshot_of_still(clone, &snapshot, ERROR_IGNORED) == STATUS_OK && snapshot != NULL &&
                       str_prefix(snapshot, own_snapshots) && is_unwritten_since(mount.device, snapshot) &&
                       RUN(NULL, ERROR_IGNORED, "zpool", "sync", pool) == STATUS_OK &&
                       is_unwritten_since(mount.device, snapshot);
    free(snapshot);
    free(own_snapshots);
    free(pool);
    own_mount__free(&mount);
    return equal;
}

/* A dry run fails unless the first snapshot is an ancestor of the second. */
bool zfs__related(const struct stream_copy *before, const struct stream_copy *next)
{
    char *from = NULL;
    char *to = NULL;
    const bool related = snapshot_of_still(before->still, &from, ERROR_IGNORED) == STATUS_OK &&
                         snapshot_of_still(next->still, &to, ERROR_IGNORED) == STATUS_OK && !str_eq(from, to) &&
                         RUN(NULL, ERROR_IGNORED, "zfs", "send", "-nP", "-i", from, to) == STATUS_OK;
    free(from);
    free(to);
    return related;
}

/* Runs a script with these arguments: $0 the pipe, $1 the volume's directory, $2 its snapshot, $3 the base or "". The
 * shell inherits no descriptors, so it opens the pipe by path. */
static int run_on_pipe(const char *script, int pipe, const char *volume, const char *snapshot, const char *base,
                       struct error *err)
{
    char *path = xasprintf("/proc/%d/fd/%d", (int)getpid(), pipe);
    const char *const command[] = {"sh", "-ec", script, path, volume, snapshot, base != NULL ? base : "", NULL};
    const int status = tool__run_for(command, NULL, NULL, HELPER_TRANSFER_MS_MAX, err);
    free(path);
    return status;
}

int zfs__send(const char *still, const char *before, int pipe, struct error *err)
{
    static const char script[] = "exec >\"$0\"; zfs send -Lc ${3:+-i \"$3\"} \"$2\"; " TAR
                                 " -c --anchored --exclude=./rootfs --exclude=./" OWN_MARK " .";
    char *snapshot = NULL;
    char *base = NULL;
    int status = snapshot_of_still(still, &snapshot, err);
    if (status == STATUS_OK && before != NULL) {
        status = snapshot_of_still(before, &base, err);
    }
    if (status == STATUS_OK) {
        status = run_on_pipe(script, pipe, still, snapshot, base, err);
    }
    free(snapshot);
    free(base);
    return status;
}

/* Snapshots move between datasets when one is promoted, so their names must be unique in the pool. */
static char *received_snapshot(const struct own_mount *mount)
{
    return xasprintf("%s@%s", mount->device, strrchr(mount->device, '/') + 1);
}

/* A difference is received as a clone of its base, which therefore stays unchanged. */
int zfs__receive(const struct pool *pool, const char *path, const char *before, int pipe, struct error *err)
{
    static const char script[] =
        "exec <\"$0\"; zfs receive -u ${3:+-o \"origin=$3\"} \"$2\"; " TAR " -xp; cat >/dev/null";
    struct own_mount mount;
    char *base = NULL;
    if (before != NULL) {
        if (own_mount__read(before, &mount, err) != STATUS_OK) {
            return (int)err->code;
        }
        base = received_snapshot(&mount);
        own_mount__free(&mount);
    }
    char *parent = zfs__own(pool->host, pool->spec);
    zfs__name_volume(parent, &mount);
    char *snapshot = received_snapshot(&mount);
    const bool received = pool_dir__create_volume(path, err) == STATUS_OK &&
                          own_mount__write(path, &mount, err) == STATUS_OK &&
                          run_on_pipe(script, pipe, path, snapshot, base, err) == STATUS_OK;
    free(snapshot);
    free(parent);
    free(base);
    own_mount__free(&mount);
    return received ? STATUS_OK : (int)err->code;
}
