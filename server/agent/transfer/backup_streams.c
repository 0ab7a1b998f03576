/* Optimized backups (`--optimized-storage`) in LXD's format. Each volume is a stream of its pool's driver, and later
 * ones are incremental. The volumes have LXD's layout: no marker files, and no `rootfs` above the files of a custom
 * volume. A backup therefore sends copies that were converted to that layout, and a restore converts back. Any thread;
 * blocks on the disk. */
#include "backups.h"
#include "machine_import.h"
#include "received_owners.h"
#include "server/agent/runtime/abilities.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/volume_quota.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/helpers/common/file_locks.h"
#include "server/model/storage/omissions.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

typedef Covey__Internal__V1__MakeBackupRequest Request;

enum {
    ATTRIBUTES_BYTES_MAX = 65536,
    STREAMS_MAX = 10000, /* per backup; each is an open file until all are packed */
};
#define SNAPSHOTS COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT
#define CONFIG_FILE "backup.yaml"
#define ROOT_FOLDER "rootfs/"
#define WHOLE "whole" /* marks a received backup as complete */

/* ---- layouts ---- */

/* Moves the entries of a directory to another in the same volume, except for `except`, which may be NULL. */
static int move_all(const char *from, const char *to, const char *except, struct error *err)
{
    DIR *dir = opendir(from);
    int status = dir ? STATUS_OK : error_errno(err, errno, "Failed to list %s", from);
    for (struct dirent *entry; dir && !status && (entry = readdir(dir));) {
        if (str_eq(entry->d_name, ".") || str_eq(entry->d_name, "..") || (except && str_eq(entry->d_name, except)))
            continue;
        char *old = xasprintf("%s/%s", from, entry->d_name), *new = xasprintf("%s/%s", to, entry->d_name);
        if (rename(old, new) < 0)
            status = error_errno(err, errno, "Failed to move \"%.200s\" in a copy of the volume", entry->d_name);
        free(old);
        free(new);
    }
    if (dir)
        closedir(dir);
    return status;
}

/* Removes the host's marker files and backup.yaml. */
static int remove_marks(const char *volume, struct error *err)
{
    DIR *dir = opendir(volume);
    int status = dir ? STATUS_OK : error_errno(err, errno, "Failed to list %s", volume);
    for (struct dirent *entry; dir && !status && (entry = readdir(dir));)
        if ((str_prefix(entry->d_name, VOLUME_MARKS) || str_eq(entry->d_name, CONFIG_FILE)) &&
            unlinkat(dirfd(dir), entry->d_name, 0) < 0)
            status = error_errno(err, errno, "Failed to remove %s/%s", volume, entry->d_name);
    if (dir)
        closedir(dir);
    return status;
}

/* Copies the owner, mode, extended attributes and times of a directory to the one that replaces it. */
static int copy_attributes(const char *from, const char *to, struct error *err)
{
    char *names = xmalloc(ATTRIBUTES_BYTES_MAX), *value = xmalloc(ATTRIBUTES_BYTES_MAX);
    struct stat st;
    ssize_t length = llistxattr(from, names, ATTRIBUTES_BYTES_MAX);
    int status = length < 0 || lstat(from, &st) < 0 || lchown(to, st.st_uid, st.st_gid) < 0 || chmod(to, st.st_mode) < 0
                     ? error_errno(err, errno, "Failed to copy the owner and mode of a directory")
                     : STATUS_OK;
    for (const char *name = names; !status && name < names + length; name += strlen(name) + 1) {
        ssize_t size = lgetxattr(from, name, value, ATTRIBUTES_BYTES_MAX);
        if (size >= 0 && lsetxattr(to, name, value, (size_t)size, 0) < 0)
            status = error_errno(err, errno, "Failed to copy the attribute %.100s", name);
    }
    if (!status && utimensat(AT_FDCWD, to, (const struct timespec[]){st.st_atim, st.st_mtim}, 0) < 0)
        status = error_errno(err, errno, "Failed to set the times of %s", to);
    free(names);
    free(value);
    return status;
}

/* Returns a path that does not exist in the volume. */
static char *spare_folder(const char *volume)
{
    char hex[17];
    random_hex(hex, 8);
    return xasprintf("%s/.covey-%s", volume, hex);
}

/* Moves the content of `root` up into `volume`. It is renamed to `spare` first, since it may contain a `rootfs` itself.
 */
static int dissolve_root(const char *volume, const char *root, const char *spare, struct error *err)
{
    if (rename(root, spare) < 0) {
        return error_errno(err, errno, "Failed to rename %s", root);
    }
    if (move_all(spare, volume, NULL, err) != STATUS_OK || copy_attributes(spare, volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return rmdir(spare) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to remove %s", spare);
}

/* Moves the content of `volume` down into a new `root`, by way of `spare`. */
static int create_root(const char *volume, const char *root, const char *spare, struct error *err)
{
    if (mkdir(spare, 0700) < 0) {
        return error_errno(err, errno, "Failed to create %s", spare);
    }
    if (move_all(volume, spare, strrchr(spare, '/') + 1, err) != STATUS_OK ||
        copy_attributes(volume, spare, err) != STATUS_OK) {
        return (int)err->code;
    }
    return rename(spare, root) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to rename %s", spare);
}

static int write_config(const char *volume, const json_t *config, struct error *err)
{
    char *text = json_dumps(config, JSON_INDENT(2)); /* JSON is valid YAML */
    if (text == NULL) {
        return error_set(err, STATUS_INTERNAL, "Failed to encode the backup's configuration");
    }
    char *path = xasprintf("%s/" CONFIG_FILE, volume);
    const int status = file_write_atomic(path, text, strlen(text), 0400, err);
    free(path);
    free(text);
    return status;
}

/* The disk, the firmware's variables and the TPM's state join the metadata. No import would use the guest's memory. */
static int flatten_machine(const struct host *host, const char *volume, struct error *err)
{
    if (runtime_discard_state(host, volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *root = xasprintf("%s/rootfs", volume);
    int status = move_all(root, volume, NULL, err);
    if (status == STATUS_OK && rmdir(root) < 0) {
        status = error_errno(err, errno, "Failed to remove %s", root);
    }
    free(root);
    return status;
}

static int machine_from_lxd_layout(struct host *host, const char *volume, struct error *err)
{
    char *incoming = xasprintf("%s/" MACHINE_INCOMING, volume), *spare = spare_folder(volume);
    const int status = create_root(volume, incoming, spare, err);
    free(incoming);
    free(spare);
    if (status != STATUS_OK) {
        return status;
    }
    return machine_import__finish(host, volume, err);
}

static int to_lxd_layout(const char *volume, bool custom, const json_t *config, struct error *err)
{
    if (remove_marks(volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!custom) {
        return config != NULL ? write_config(volume, config, err) : STATUS_OK;
    }
    char *root = xasprintf("%s/rootfs", volume), *spare = spare_folder(volume);
    const int status = dissolve_root(volume, root, spare, err);
    free(root);
    free(spare);
    return status;
}

static int from_lxd_layout(const char *volume, bool custom, struct error *err)
{
    char *root = xasprintf("%s/rootfs", volume), *spare = spare_folder(volume);
    int status = STATUS_OK;
    if (custom) {
        status = create_root(volume, root, spare, err);
    } else {
        status = remove_marks(volume, err); /* a backup must not supply the host's markers */
        if (!status && access(root, F_OK) < 0)
            status = error_set(err, STATUS_INVALID_ARGUMENT, "The backup's volume has no rootfs");
    }
    free(root);
    free(spare);
    return status;
}

/* ---- creating ---- */

/* Writes a volume's ID map into the index. `snapshot` is NULL for the volume itself. */
static void add_ids_to_index(json_t *index, bool custom, const char *snapshot, const struct id_ranges *ids)
{
    json_t *config = json_object_get(index, "config"), *one,
           *found = json_object_get(config, custom ? "volume" : "container");
    char *text = id_ranges_text(ids);
    size_t i;
    json_array_foreach(json_object_get(config, custom ? "volume_snapshots" : "snapshots"), i, one)
    {
        if (snapshot && str_eq(json_string_value(json_object_get(one, "name")), snapshot))
            found = one;
    }
    json_object_set_new(json_object_get(found, "config"), custom ? "volatile.idmap.last" : "volatile.last_state.idmap",
                        json_string(text));
    free(text);
}

struct stream_part { /* a volume or a nested volume */
    char *path;      /* within the volume that is sent; "" for that volume itself */
    char *origin;    /* the volume whose copy was sent */
    char *still;
};

struct backup_sender {
    struct host *host;
    const Request *request;
    json_t *index, *volumes; /* `volumes` receives one entry for each stream */
    struct pool pool;
    char hex[17];
    struct stream_part *sent; /* the parts sent so far, which later ones can use as their base */
    size_t count;
    struct stream_copy previous; /* the volume before the current one, and the copy that was sent; borrowed */
    struct backup_streams *out;
};

static char *temporary_path(const struct backup_sender *in, size_t i, const char *what)
{
    return xasprintf("%s/%s/" VOLUME_UNFINISHED "%s-%s-%zu", in->pool.folder, volumes__folder(SNAPSHOTS), what, in->hex,
                     i);
}

static int open_file(const struct host *host, int *fd, struct error *err)
{
    char *folder = xasprintf("%s/backups", host->state_dir);
    *fd = open(folder, O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    free(folder);
    return *fd < 0 ? error_errno(err, errno, "Failed to create a file for a stream") : STATUS_OK;
}

/* Escapes the path of a nested volume for a file name: "/" becomes "-", and "-" becomes "--". */
static char *escape_path(const char *path)
{
    char *out = xmalloc(2 * strlen(path) + 1), *to = out;
    for (const char *at = path; *at; at++) {
        *to++ = *at == '/' ? '-' : *at;
        if (*at == '-')
            *to++ = '-';
    }
    *to = '\0';
    return out;
}

/* Returns the last part with the same path as the base of an incremental stream, or NULL if it is unrelated. */
static const char *find_base(const struct backup_sender *in, const struct stream_part *part)
{
    for (size_t i = in->count; i > 0; i--)
        if (str_eq(in->sent[i - 1].path, part->path))
            return in->pool.driver->stream_related(&(struct stream_copy){in->sent[i - 1].origin, in->sent[i - 1].still},
                                                   &(struct stream_copy){part->origin, part->still})
                       ? in->sent[i - 1].still
                       : NULL;
    return NULL;
}

/* Writes a stream of `from`. Takes the strings of `part`. */
static int send_part(struct backup_sender *in, const char *from, struct stream_part part, json_t *made,
                     struct error *err)
{
    const struct storage_driver *driver = in->pool.driver;
    const char *before = find_base(in, &part);
    char stream[64];
    int fd = -1, status = driver->stream_snapshot(from, part.still, err);
    in->sent = xrealloc(in->sent, (in->count + 1) * sizeof(part));
    in->sent[in->count++] = part;
    if (status != STATUS_OK || open_file(in->host, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->out->files = xrealloc(in->out->files, (in->out->count + 1) * sizeof(int));
    in->out->files[in->out->count++] = fd;
    snprintf(stream, sizeof(stream), "/proc/%d/fd/%d", (int)getpid(), fd);
    json_object_set_new(made, "stream", json_string(stream));
    json_array_append(in->volumes, made);
    return driver->stream_send(part.still, before, fd, err);
}

static void add_part_to_header(const struct backup_sender *in, const char *path, const char *snapshot, bool read_only)
{
    json_t *list = json_object_get(in->out->header, "subvolumes");
    json_array_append_new(list, json_pack("{s:o, s:s, s:b, s:s}", "path", json_sprintf("/%s", path), "snapshot",
                                          snapshot ? snapshot : "", "readonly", (int)read_only, "uuid", ""));
}

/* Sends each nested volume as a separate stream. Those of a custom volume are below `rootfs`, which LXD's layout lacks.
 */
static int send_inner(struct backup_sender *in, const char *path, const char *shaped, const char *prefix, bool custom,
                      const char *snapshot, struct error *err)
{
    struct inner_volumes inner = {0};
    const struct storage_driver *driver = in->pool.driver;
    int status = driver->inner_list ? driver->inner_list(path, &inner, err) : STATUS_OK;
    if (!status && in->count + inner.count > STREAMS_MAX)
        status = error_set(
            err, STATUS_FAILED_PRECONDITION,
            "The instance and its snapshots have more than %d subvolumes, which an optimized backup cannot hold",
            STREAMS_MAX);
    for (size_t i = 0; i < inner.count && !status; i++) {
        const char *name = inner.items[i].path;
        name += custom && str_prefix(name, ROOT_FOLDER) ? strlen(ROOT_FOLDER) : 0;
        char *from = xasprintf("%s/%s", shaped, name), *code = escape_path(name);
        const struct stream_part part = {xstrdup(name), xasprintf("%s/%s", path, inner.items[i].path),
                                         temporary_path(in, in->count, "sent")};
        json_t *made = json_pack("{s:o}", "prefix", json_sprintf("%s_%s", prefix, code));
        add_part_to_header(in, name, snapshot, inner.items[i].read_only);
        status = send_part(in, from, part, made, err);
        json_decref(made);
        free(from);
        free(code);
    }
    inner_volumes_free(&inner);
    return status;
}

/* LXD's format has no place for the flags of chattr. Locked files could not be moved into its layout. */
static int drop_flags(struct backup_sender *in, const char *path, const char *shaped, struct error *err)
{
    const struct storage_driver *driver = in->pool.driver;
    int status = STATUS_OK;
    if (in->out->omitted == 0 && driver->stream_list_flags != NULL) {
        char *records = NULL;
        size_t size = 0;
        FILE *list = open_memstream(&records, &size);
        if (list == NULL) {
            core_oom();
        }
        status = driver->stream_list_flags(in->previous.still != NULL ? &in->previous : NULL,
                                           &(struct stream_copy){path, shaped}, list, err);
        (void)fclose(list); /* the driver has flushed it */
        free(records);
        in->out->omitted = size > 0 ? OMITTED_FLAGS : 0;
    }
    if (status == STATUS_OK && in->out->omitted != 0) {
        (void)file_locks_clear(shaped); /* the flags may be other ones */
    }
    return status;
}

/* Clones the volume at `path` to `shaped` and converts the clone. `snapshot` is NULL for the volume itself. */
static int prepare_copy(struct backup_sender *in, const char *path, const char *shaped,
                        const Covey__Internal__V1__BackupVolume *asked, const char *snapshot, struct error *err)
{
    const bool custom = asked->custom, machine = asked->volume->machine;
    const struct storage_driver *driver = in->pool.driver;
    struct id_ranges ids = {0};
    if (id_ranges_of_volume(path, in->host->map.size, &ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!machine) {
        add_ids_to_index(in->index, custom, snapshot, &ids);
    }
    id_ranges_free(&ids);
    if (driver->volume_clone(&in->pool, path, shaped, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (driver->volume_open != NULL && driver->volume_open(path, shaped, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (drop_flags(in, path, shaped, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (machine && flatten_machine(in->host, shaped, err) != STATUS_OK) {
        return (int)err->code;
    }
    return to_lxd_layout(shaped, custom, snapshot == NULL ? json_object_get(in->index, "config") : NULL, err);
}

static int send_volume(struct backup_sender *in, size_t i, const json_t *volume, struct error *err)
{
    const Covey__Internal__V1__BackupVolume *asked = in->request->volumes[i];
    const struct storage_driver *driver = in->pool.driver;
    if (!driver->stream_receive)
        return error_set(err, STATUS_FAILED_PRECONDITION, "Storage driver \"%s\" does not support optimized backups",
                         driver->name);
    const bool itself = i + 1 == in->request->n_volumes;
    const char *path = json_string_value(json_object_get(volume, "volume")),
               *name = itself ? NULL : strrchr(asked->prefix, '/') + 1;
    char *shaped = temporary_path(in, i, "shaped");
    int status = prepare_copy(in, path, shaped, asked, name, err);
    if (!status) {
        json_t *made = json_pack("{s:s}", "prefix", asked->prefix);
        add_part_to_header(in, "", name, !itself);
        status = send_part(in, shaped,
                           (struct stream_part){xstrdup(""), xstrdup(path), temporary_path(in, in->count, "sent")},
                           made, err);
        in->previous = (struct stream_copy){path, in->sent[in->count - 1].still};
        json_decref(made);
    }
    if (!status)
        status = send_inner(in, path, shaped, asked->prefix, asked->custom, name, err);
    free(shaped);
    return status;
}

static void drop_volume(struct host *host, const char *path)
{
    struct error err = ERROR_INIT;
    if (volumes__drop(host, path, &err))
        log_warn("volume.clean", "path=%s text=\"%s\"", path, err.text);
}

int backup_streams__make(struct host *host, const Request *request, json_t *index, json_t *volumes,
                         struct backup_streams *out, struct error *err)
{
    json_t *found = json_copy(volumes);
    struct backup_sender in = {.host = host, .request = request, .index = index, .volumes = volumes, .out = out};
    random_hex(in.hex, 8);
    json_array_clear(volumes);
    *out = (struct backup_streams){.header = json_pack("{s:[]}", "subvolumes")};
    int status = pool__open(host, request->volumes[0]->volume->pool, &in.pool, err);
    for (size_t i = 0; i < request->n_volumes && !status; i++)
        status = send_volume(&in, i, json_array_get(found, i), err);
    for (size_t i = 0; i < request->n_volumes && in.pool.folder; i++) {
        char *shaped = temporary_path(&in, i, "shaped");
        drop_volume(host, shaped);
        free(shaped);
    }
    for (size_t i = 0; i < in.count; i++) {
        drop_volume(host, in.sent[i].still);
        free(in.sent[i].path);
        free(in.sent[i].origin);
        free(in.sent[i].still);
    }
    free(in.sent);
    json_decref(found);
    pool__close(&in.pool);
    return status;
}

void backup_streams__free(struct backup_streams *streams)
{
    for (size_t i = 0; i < streams->count; i++)
        close(streams->files[i]);
    free(streams->files);
    json_decref(streams->header);
    *streams = (struct backup_streams){0};
}

/* ---- restoring ---- */

static char *received_folder(const char *pool, const char *id)
{
    return xasprintf("%s/%s/" VOLUME_UNFINISHED "received-%s", pool, volumes__folder(SNAPSHOTS), id);
}

/* Clones a received volume, converts it to covey's layout and records its ID map. */
static int adopt_volume(const struct pool *pool, const char *from, const char *to, const struct unpacking *in,
                        const json_t *index, struct error *err)
{
    if (in->machine) {
        return pool->driver->volume_clone(pool, from, to, err) == STATUS_OK
                   ? machine_from_lxd_layout(pool->host, to, err)
                   : (int)err->code;
    }
    struct id_ranges ids = {0};
    json_t *owners = backups__owners(index, in);
    const bool ready = id_ranges_read(owners, &ids, err) == STATUS_OK &&
                       pool->driver->volume_clone(pool, from, to, err) == STATUS_OK &&
                       from_lxd_layout(to, in->custom, err) == STATUS_OK;
    received_owners__drop_duplicates(&ids);
    const int status = ready ? idmap__record(pool->host, to, &ids, err) : (int)err->code;
    json_decref(owners);
    id_ranges_free(&ids);
    return status;
}

/* Describes one stream of the backup: a volume if `path` is "", and otherwise a nested volume. */
static json_t *describe_stream(const struct unpacking *in, const char *snapshot, const char *path, bool read_only)
{
    char *code = escape_path(path);
    char *suffix = xasprintf("%s%s.bin", *path ? "_" : "", code), *name = backups__archive_path(in, snapshot, suffix);
    json_t *out = json_pack("{s:s, s:s, s:s, s:b}", "name", name, "snapshot", snapshot, "path", path, "read_only",
                            (int)read_only);
    free(code);
    free(suffix);
    free(name);
    return out;
}

/* Adds the nested volumes that the backup's header lists for the volume or a snapshot. The header is untrusted. */
static int add_inner(const struct unpacking *in, const json_t *index, const char *snapshot, json_t *out,
                     struct error *err)
{
    const json_t *one;
    size_t i;
    json_array_foreach(json_object_get(json_object_get(index, "header"), "subvolumes"), i, one)
    {
        const char *path = json_string_value(json_object_get(one, "path")),
                   *of = json_string_value(json_object_get(one, "snapshot")),
                   *read_only = json_string_value(json_object_get(one, "readonly"));
        if (!path || *path != '/' || !str_eq(of ? of : "", snapshot))
            continue;
        path++;
        if (*path && !in->custom && (in->machine || !str_prefix(path, ROOT_FOLDER)))
            return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has a volume outside of rootfs: \"%.200s\"",
                             path);
        if (*path && json_array_size(out) >= STREAMS_MAX)
            return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has more than %d subvolumes", STREAMS_MAX);
        if (*path)
            json_array_append_new(out, describe_stream(in, snapshot, path, str_eq(read_only, "true")));
    }
    return STATUS_OK;
}

/* Lists the streams in the order in which they were sent. The volume itself and its nested volumes come last. */
static int list_streams(const struct unpacking *in, const json_t *index, json_t *out, struct error *err)
{
    const json_t *snapshots = json_object_get(index, "snapshots");
    int status = STATUS_OK;
    for (size_t i = 0; i <= json_array_size(snapshots) && !status; i++) {
        const char *name = json_string_value(json_array_get(snapshots, i));
        json_array_append_new(out, describe_stream(in, name ? name : "", "", false));
        status = add_inner(in, index, name ? name : "", out, err);
    }
    return status;
}

/* Moves a received stream to its final place. Nested volumes arrive after the volume that contains them. */
static int place_stream(const struct pool *pool, const struct unpacking *in, const json_t *index, const json_t *about,
                        const char *from, const char *folder, struct error *err)
{
    const char *snapshot = json_string_value(json_object_get(about, "snapshot")),
               *path = json_string_value(json_object_get(about, "path"));
    char *to = xasprintf("%s/%s%s", folder, *snapshot ? "s-" : "volume", snapshot),
         *inner = xasprintf("%s%s", in->custom ? ROOT_FOLDER : "", path);
    struct unpacking one = *in;
    one.snapshot = *snapshot ? snapshot : NULL;
    int status = !*path ? adopt_volume(pool, from, to, &one, index, err)
                 : pool->driver->inner_make
                     ? pool->driver->inner_make(to, inner, from, err)
                     : error_set(err, STATUS_FAILED_PRECONDITION,
                                 "Storage driver \"%s\" does not support nested volumes", pool->driver->name);
    free(to);
    free(inner);
    return status;
}

/* Makes nested volumes read-only. This comes last, because nothing can be placed in a read-only volume. */
static int lock_inner(const struct pool *pool, const struct unpacking *in, const json_t *streams, const char *folder,
                      struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = json_array_size(streams); i > 0 && !status; i--) {
        const json_t *about = json_array_get(streams, i - 1);
        const char *snapshot = json_string_value(json_object_get(about, "snapshot"));
        if (!json_is_true(json_object_get(about, "read_only")))
            continue;
        char *volume = xasprintf("%s/%s%s", folder, *snapshot ? "s-" : "volume", snapshot),
             *path =
                 xasprintf("%s%s", in->custom ? ROOT_FOLDER : "", json_string_value(json_object_get(about, "path")));
        status = pool->driver->inner_lock(volume, path, true, err);
        free(volume);
        free(path);
    }
    return status;
}

/* What the volumes of all streams may hold together, or 0 for no limit. */
static int64_t limit_of_streams(const struct unpacking *in)
{
    return volume_quota__arrival_limit(in->volume != NULL ? in->volume->quota : in->spec->quota, true);
}

static int receive_streams(const struct pool *pool, const struct unpacking *in, const char *file, const json_t *index,
                           const json_t *streams, const char *folder, bool disks, struct error *err)
{
    json_t *names = json_array(), *made = NULL, *one;
    size_t i;
    json_array_foreach((json_t *)(uintptr_t)streams, i, one)
    {
        json_array_append(names, json_object_get(one, "name"));
    }
    json_t *args = json_pack("{s:s, s:s, s:o, s:b, s:b, s:I}", "file", file, "volume", folder, "streams", names,
                             "devices", 0, "disks", (int)disks, "bytes_max", (json_int_t)limit_of_streams(in));
    int status = args ? host__helper(pool->host, "receive", args, HELPER_TRANSFER_MS_MAX, &made, err)
                      : error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", folder);
    const json_t *received = json_object_get(made, "made");
    for (i = 0; i < json_array_size(received) && status == STATUS_OK; i++) {
        char *from = xasprintf("%s/%zu/%s", folder, i, json_string_value(json_array_get(received, i)));
        status = place_stream(pool, in, index, json_array_get(streams, i), from, folder, err);
        free(from);
    }
    json_decref(made);
    if (status != STATUS_OK) {
        return status;
    }
    return lock_inner(pool, in, streams, folder, err);
}

static int receive_all(const struct pool *pool, const struct unpacking *in, const char *file, const json_t *index,
                       const char *folder, bool disks, struct error *err)
{
    json_t *streams = json_array();
    drop_volume(pool->host, folder);
    char *whole = xasprintf("%s/" WHOLE, folder);
    const int64_t limit = limit_of_streams(in); /* setting it also enables the pool's quotas, which the helper needs */
    const bool received = list_streams(in, index, streams, err) == STATUS_OK &&
                          pool->driver->volume_make(pool, folder, 0, err) == STATUS_OK &&
                          (limit == 0 || volumes__set_limit(pool, folder, limit, err) == STATUS_OK) &&
                          receive_streams(pool, in, file, index, streams, folder, disks, err) == STATUS_OK;
    const int status = received ? file_write_atomic(whole, "", 0, 0600, err) : (int)err->code;
    json_decref(streams);
    free(whole);
    return status;
}

int backup_streams__open(const struct pool *pool, const struct unpacking *in, const char *file, const json_t *index,
                         char **volume, struct error *err)
{
    static pthread_mutex_t lock =
        PTHREAD_MUTEX_INITIALIZER; /* a new leader may call while the former leader's call is still running */
    char *folder = received_folder(pool->folder, in->id), *whole = xasprintf("%s/" WHOLE, folder);
    int status = STATUS_OK;
    *volume = NULL;
    pthread_mutex_lock(&lock);
    if (!pool->driver->stream_receive)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Storage driver \"%s\" does not support optimized backups",
                           pool->driver->name);
    else if (access(whole, F_OK) < 0) {
        /* A stream of compressed files cannot be received without copy-on-write. */
        const bool has_disk = in->machine || (in->disk && !in->volume->iso);
        if (!has_disk || receive_all(pool, in, file, index, folder, true, ERROR_IGNORED) != STATUS_OK) {
            status = receive_all(pool, in, file, index, folder, false, err);
        }
    }
    pthread_mutex_unlock(&lock);
    if (!status) {
        *volume = xasprintf("%s/%s%s", folder, in->snapshot ? "s-" : "volume", in->snapshot ? in->snapshot : "");
        if (access(*volume, F_OK) < 0)
            status = error_set(err, STATUS_INVALID_ARGUMENT, "The backup lacks snapshot \"%.64s\"", in->snapshot);
    }
    free(folder);
    free(whole);
    return status;
}

void backup_streams__forget(struct host *host, const char *id)
{
    char *pools = xasprintf("%s/storage-pools", host->state_dir);
    DIR *dir = opendir(pools);
    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        if (!host__name_ok(entry->d_name))
            continue;
        char *pool = xasprintf("%s/%s", pools, entry->d_name), *folder = received_folder(pool, id);
        drop_volume(host, folder);
        free(pool);
        free(folder);
    }
    if (dir)
        closedir(dir);
    free(pools);
}
