/* `pack` and `restore`: a container's whole volume as a pax archive through a pipe, to another member. Both work as the container's root in the volume
 * (confine.c), so owners, access lists and capabilities travel as the container knows them, whatever id map the members have. Kept are all kinds of files,
 * hard links, holes, times to the nanosecond and extended attributes; not kept: labels of the host's security policy, some flags of chattr (file_flags.h), properties of btrfs on another
 * file system, device nodes other than whiteouts in an unprivileged container. Anything else that cannot be restored is an error. */
#include "incoming_volume.h"
#include "archive_io.h"
#include "server/helpers/archive/backups/backup_format.h"
#include "commands.h"
#include "entries.h"
#include "server/helpers/common/file_locks.h"
#include "server/helpers/common/writeback.h"
#include "server/model/storage/omissions.h"
#include "server/helpers/archive/backups/shifted_backup.h"
#include "server/helpers/archive/backups/tar_part.h"
#include "server/helpers/archive/backups/tree_update.h"
#include "server/helpers/archive/foreign/vzdump.h"
#include <errno.h>
#include <fcntl.h>
#include <locale.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    BLOCK_BYTES = 256 << 10,
    LARGE_BYTES = 1 << 20, /* a file that is worth a call for itself */
};
#define JOURNAL "./var/log/journal"
#define SOCKET_MARK "covey.socket"  /* archives know no sockets: they travel as named pipes with this attribute, which no file can have */

struct transfer {
    struct confined in;
    int stream;
    const struct backup_place *place; /* in a backup, which holds many volumes; NULL: the archive is this one */
    struct id_ranges owners;          /* that the backup's files have */
    bool open;                        /* what may only be read there may be written here: more is to come */
    struct archive_span span;         /* of the volume in a backup; length 0: all of the stream is read */
    bool btrfs;                       /* the target is on btrfs */
    bool updates;                     /* the target has the files of a similar volume */
    bool privileged;                  /* the files may get the metadata that only the host's root can set */
    struct part *part;                /* writes into the stream; NULL: somebody else does */
    bool without_disk;                /* the disk of a machine or a block volume is left out */
    struct vzdump_volume *vzdump;     /* the backup is one of Proxmox VE, and this is restored from it */
};

static int open_stream(const json_t *in, struct transfer *out, int flags, struct error *err)
{
    out->stream = open(helper__text(in, "stream"), flags | O_CLOEXEC);
    return out->stream < 0 ? error_errno(err, errno, "Failed to open the transfer") : STATUS_OK;
}

static void tell(json_t *out, const struct confined_result *result)
{
    json_object_set_new(out, "entries", json_integer(result->entries));
    json_object_set_new(out, "bytes", json_integer(result->bytes));
    json_object_set_new(out, "omitted", json_integer(result->omitted));
}

/* ---- pack ---- */

static int write_bytes(struct archive *out, const char *data, size_t len, struct error *err)
{
    for (size_t at = 0; at < len;) {
        la_ssize_t n = archive_write_data(out, data + at, len - at);
        if (n <= 0)
            return error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted: %s", archive_error_string(out));
        at += (size_t)n;
    }
    return STATUS_OK;
}

/* Writes the bytes of the file from `at` to `end`. Zeros stand for what was truncated since the file was described. */
static int pack_range(struct archive *out, int file, int64_t at, int64_t end, const char *path, struct error *err)
{
    static const char zeros[BLOCK_BYTES];
    static char block[BLOCK_BYTES];
    while (at < end) {
        const size_t wanted = (size_t)(end - at < BLOCK_BYTES ? end - at : BLOCK_BYTES);
        const ssize_t n = file >= 0 ? pread(file, block, wanted, at) : 0;
        if (n < 0)
            return error_errno(err, errno, "Failed to read \"%.200s\"", path);
        const size_t len = n > 0 ? (size_t)n : wanted;
        if (write_bytes(out, n > 0 ? block : zeros, len, err))
            return err->code;
        at += (int64_t)len;
    }
    return STATUS_OK;
}

static int pack_hole(struct archive *out, struct archive_entry *entry, int64_t at, int64_t end, struct error *err)
{
    return helper__part_skip(out, entry, at, end) == ARCHIVE_OK
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted: %s", archive_error_string(out));
}

/* An archive takes the whole file in order and leaves its holes out by itself. One that has grown since it was looked at is taken as it was. */
static int pack_data(struct archive *out, struct archive_entry *entry, int file, int64_t size, struct error *err)
{
    const char *path = archive_entry_pathname(entry);
    la_int64_t done = 0, offset = 0, length = 0;
    if (archive_entry_sparse_reset(entry) == 0)
        return pack_range(out, file, 0, size, path, err);
    while (archive_entry_sparse_next(entry, &offset, &length) == ARCHIVE_OK) {
        if (pack_hole(out, entry, done, offset, err) || pack_range(out, file, offset, offset + length, path, err))
            return err->code;
        done = offset + length;
    }
    return pack_hole(out, entry, done, size, err);
}

/* A large file without holes goes right into the stream. */
static int pass_data(const struct transfer *transfer, struct archive *out, struct archive_entry *entry, int file, int64_t size, bool *passed, struct error *err)
{
    *passed = false;
    if (!transfer->part || size < LARGE_BYTES || archive_entry_sparse_count(entry) > 0 || lseek(file, 0, SEEK_SET) < 0)
        return STATUS_OK;
    posix_fadvise(file, 0, 0, POSIX_FADV_SEQUENTIAL); /* the disk reads ahead */
    return helper__part_pass(transfer->part, out, file, archive_entry_pathname(entry), size, passed, err);
}

struct packing {
    const struct transfer *transfer;
    struct archive *out;
    struct archive_entry_linkresolver *links;
    struct confined_result *result;
};

static int pack_entry(void *ud, struct archive_entry *entry, int file, struct error *err)
{
    const struct packing *packing = ud;
    const struct transfer *transfer = packing->transfer;
    struct archive *out = packing->out;
    struct confined_result *result = packing->result;
    struct archive_entry *spare = NULL, *same = entry;
    const char *path = archive_entry_pathname(entry);
    if (!path)
        return error_set(err, STATUS_INTERNAL, "A file of the instance has no usable name");
    if (str_eq(path, ".") && !transfer->place)
        return STATUS_OK;
    result->omitted |= helper__filter_attributes(entry, true, true);
    if (!transfer->place)
        helper__subvolume_mark(entry);
    /* systemd sets the ACLs of its journal at each boot of an image's instances. */
    const bool is_image_journal = transfer->place && transfer->place->stable && (str_eq(path, JOURNAL) || str_prefix(path, JOURNAL "/"));
    const bool has_acl = archive_entry_acl_types(entry) != 0 && !is_image_journal;
    if (transfer->place && !helper__place_entry(entry, transfer->place))
        return STATUS_OK;
    if (has_acl && transfer->place && transfer->place->refuses_acls)
        return error_set(err, STATUS_FAILED_PRECONDITION, "A squashfs cannot store the ACL of \"%.200s\"; use another compression, such as zstd",
                         archive_entry_pathname(entry));
    if (transfer->place && transfer->place->stable) {
        archive_entry_unset_atime(entry);
        archive_entry_unset_ctime(entry);
        archive_entry_unset_birthtime(entry);
    }
    path = archive_entry_pathname(entry);
    if (archive_entry_filetype(entry) == AE_IFSOCK) {
        archive_entry_set_filetype(entry, AE_IFIFO);
        archive_entry_xattr_add_entry(entry, SOCKET_MARK, "1", 1);
    }
    archive_entry_linkify(packing->links, &same, &spare);
    int rc = archive_write_header(out, entry);
    if (rc != ARCHIVE_OK && (rc < ARCHIVE_WARN || !transfer->place)) /* a name that is not UTF-8 is marked as bytes */
        return error_set(err, rc == ARCHIVE_FATAL ? STATUS_UNAVAILABLE : STATUS_INTERNAL, "Failed to send \"%.200s\": %s", path, archive_error_string(out));
    result->entries++;
    int64_t size = archive_entry_hardlink(entry) || archive_entry_filetype(entry) != AE_IFREG ? 0 : archive_entry_size(entry);
    result->bytes += size;
    bool passed = false;
    int status = pass_data(transfer, out, entry, file, size, &passed, err);
    return status || passed || !size ? status : pack_data(out, entry, file, size, err);
}

/* Packs the working directory. */
static int pack_tree(const struct transfer *transfer, struct archive *out, struct confined_result *result, struct error *err)
{
    struct packing packing = {transfer, out, archive_entry_linkresolver_new(), result};
    if (!packing.links)
        core_oom();
    archive_entry_linkresolver_set_strategy(packing.links, archive_format(out));
    int status = transfer->without_disk ? helper__walk_beside_disk(pack_entry, &packing, err)
                                        : helper__walk_tree(!transfer->place || !*transfer->place->folder, pack_entry, &packing, err);
    archive_entry_linkresolver_free(packing.links);
    return status;
}

static int end_archive(const struct transfer *transfer, struct archive *out)
{
    if (!transfer->place)
        return helper__part_end(out, transfer->part);
    int rc = helper__part_close(out, transfer->part);
    return rc == ARCHIVE_OK ? archive_write_close(out) : rc;
}

static int pack_work(void *ud, struct confined_result *result, struct error *err)
{
    struct transfer *transfer = ud;
    int status = helper__enter_root(&transfer->in, err);
    if (status)
        return status;
    struct archive *out = archive_write_new();
    const struct backup_place *place = transfer->place;
    if (!out)
        core_oom();
    if (place)
        setlocale(LC_CTYPE, "C.UTF-8");
    if (place && chdir(*place->folder ? place->folder : "/") < 0)
        status = error_errno(err, errno, "Failed to enter the volume");
    else if (archive_write_set_format_pax(out) != ARCHIVE_OK ||
        /* Names are bytes, in no character set; a backup is for other programs too, which take UTF-8 and know no records of this library. */
        archive_write_set_options(out, place ? "xattrheader=SCHILY" : "hdrcharset=BINARY,xattrheader=LIBARCHIVE") != ARCHIVE_OK ||
        helper__part_open(out, transfer->stream, &transfer->part) != ARCHIVE_OK)
        status = error_set(err, STATUS_INTERNAL, "Failed to start the archive: %s", archive_error_string(out));
    if (!status)
        status = pack_tree(transfer, out, result, err);
    if (!status && end_archive(transfer, out) != ARCHIVE_OK)
        status = error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted: %s", archive_error_string(out));
    if (status != STATUS_OK) /* or the library would complete an unreadable file with zeros, and end the archive */
        archive_write_fail(out);
    archive_write_free(out);
    free(transfer->part);
    return status;
}

int helper__pack_folder(struct archive *out, const char *folder, bool refuses_acls, struct confined_result *result, struct error *err)
{
    const struct backup_place place = {.prefix = folder, .folder = folder, .stable = true, .refuses_acls = refuses_acls};
    const struct transfer transfer = {.place = &place};
    if (chdir("/") < 0 || chdir(folder) < 0)
        return error_errno(err, errno, "Failed to read the directory \"%s\" of the volume", folder);
    return pack_tree(&transfer, out, result, err);
}

int helper__pack_place(const char *volume, int64_t size, const struct backup_place *place, int stream, struct confined_result *result, struct error *err)
{
    struct transfer transfer = {.stream = stream, .place = place};
    int status = helper__open_volume(volume, size, &transfer.in, err);
    if (status)
        return status;
    transfer.in.attributes = transfer.in.scans = true;
    transfer.in.broker = BROKER_READ;
    status = helper__confined(&transfer.in, pack_work, &transfer, result, err);
    helper__close_volume(&transfer.in);
    return status;
}

/* "volume", "size" (of its id map), "stream" (a pipe to write to) -> "entries", "bytes". */
int helper__pack(const json_t *in, json_t *out, struct error *err)
{
    struct transfer transfer = {.without_disk = json_is_true(json_object_get(in, "without_disk"))};
    struct confined_result result = {0};
    int status = open_stream(in, &transfer, O_WRONLY, err);
    if (status)
        return status;
    status = helper__open_volume(helper__text(in, "volume"), helper__number(in, "size", 0), &transfer.in, err);
    transfer.in.attributes = transfer.in.scans = true;
    transfer.in.broker = BROKER_READ;
    if (!status) {
        status = helper__confined(&transfer.in, pack_work, &transfer, &result, err);
        helper__close_volume(&transfer.in);
    }
    close(transfer.stream);
    tell(out, &result);
    return status;
}

/* ---- restore ---- */

static int make_socket(struct archive_entry *entry, const char *path, struct error *err)
{
    struct timespec times[2] = {{archive_entry_atime(entry), archive_entry_atime_nsec(entry)}, {archive_entry_mtime(entry), archive_entry_mtime_nsec(entry)}};
    if (mknod(path, S_IFSOCK, 0) < 0 || lchown(path, (uid_t)archive_entry_uid(entry), (gid_t)archive_entry_gid(entry)) < 0 ||
        chmod(path, archive_entry_perm(entry)) < 0 || utimensat(AT_FDCWD, path, times, AT_SYMLINK_NOFOLLOW) < 0)
        return error_errno(err, errno, "Failed to create the socket \"%.200s\"", path);
    return STATUS_OK;
}

static bool is_socket(struct archive_entry *entry)
{
    const char *name;
    const void *value;
    size_t size;
    archive_entry_xattr_reset(entry);
    while (archive_entry_xattr_next(entry, &name, &value, &size) == ARCHIVE_OK)
        if (str_eq(name, SOCKET_MARK))
            return true;
    return false;
}

static int write_entry(struct archive *in, struct incoming_volume *arriving, struct archive *disk, struct archive_entry *entry, int64_t size, int64_t *unchecked,
                       struct error *err)
{
    const char *path = archive_entry_pathname(entry);
    if (archive_write_header(disk, entry) != ARCHIVE_OK)
        return error_set(err, archive_errno(disk) == ENOSPC ? STATUS_RESOURCE_EXHAUSTED : STATUS_INTERNAL, "Failed to restore \"%.200s\": %s", path,
                         archive_error_string(disk));
    if (size && (arriving ? incoming_volume_copy(arriving, disk, entry, path, unchecked, err) : helper__copy_data(in, disk, path, INT64_MAX, unchecked, err)))
        return err->code;
    if (archive_write_finish_entry(disk) != ARCHIVE_OK)
        return error_set(err, STATUS_INTERNAL, "Failed to restore \"%.200s\": %s", path, archive_error_string(disk));
    return STATUS_OK;
}

/* `arriving`: what `in` belongs to, unless that is a backup. */
static int restore_entry(struct archive *in, struct incoming_volume *arriving, struct archive *disk, struct archive_entry *entry, const struct confined *to, int64_t *unchecked,
                         struct subvolumes *closed, struct tree_update *update, struct confined_result *result, struct error *err)
{
    char path[HELPER_PATH_BYTES_MAX], link[HELPER_PATH_BYTES_MAX];
    const char *target = archive_entry_hardlink(entry);
    if (!helper__entry_path(archive_entry_pathname(entry), path, sizeof(path), err) || (target && !helper__entry_path(target, link, sizeof(link), err)))
        return err->code;
    archive_entry_set_pathname(entry, path);
    if (target)
        archive_entry_set_hardlink(entry, link);
    int64_t size = target || archive_entry_filetype(entry) != AE_IFREG ? 0 : archive_entry_size(entry);
    result->entries++;
    result->bytes += size;
    if (to->uid >= 0 && helper__is_device(entry)) {
        result->omitted |= OMITTED_DEVICES;
        return STATUS_OK;
    }
    if (!helper__has_owner(to, archive_entry_uid(entry), archive_entry_gid(entry)))
        return error_set(err, STATUS_FAILED_PRECONDITION, "\"%.200s\" belongs to %lld:%lld, which is outside the instance's UID/GID map on this member", path,
                         (long long)archive_entry_uid(entry), (long long)archive_entry_gid(entry));
    if (helper__count_entry(unchecked, err))
        return err->code;
    if (update)
        return is_socket(entry) ? error_set(err, STATUS_UNIMPLEMENTED, "The backup has a socket") : tree_update_entry(update, in, entry, err);
    if (!target && is_socket(entry))
        return make_socket(entry, path, err);
    helper__subvolume_make(entry, path, closed);
    struct archive_entry *split = helper__split_attributes(entry);
    const int status = write_entry(in, arriving, disk, entry, size, unchecked, err);
    if (split == NULL || status != STATUS_OK) {
        archive_entry_free(split);
        return status;
    }
    return helper__set_split_attributes(split, path, arriving == NULL ? &result->omitted : NULL, err);
}

static struct archive *open_backup(struct transfer *transfer, struct gunzip **gunzip, struct shifted_backup *shifted, struct error *err)
{
    const bool raw = transfer->owners.count > 0;
    transfer->span.fd = transfer->stream;
    struct archive *in = transfer->span.length > 0 ? helper__archive_open_span(&transfer->span, raw, err)
                                                   : (raw ? helper__archive_open_raw : helper__archive_open)(transfer->stream, gunzip, err);
    const char *reason = NULL;
    if (in && raw && !(in = shifted_backup_open(shifted, in, &reason)))
        error_set(err, STATUS_DATA_LOSS, "The backup is damaged: %s", reason);
    return in;
}

static int restore_work(void *ud, struct confined_result *result, struct error *err)
{
    struct transfer *transfer = ud;
    struct subvolumes closed = {0};
    /* The host still has to rearrange the files of a machine's backup. */
    struct deferred_flags flags = {.locks = transfer->privileged && !(transfer->place && transfer->place->machine), .may_omit = transfer->place != NULL,
                                   .is_exact = transfer->place == NULL};
    int64_t unchecked = 0;
    int status = helper__enter_root(&transfer->in, err);
    struct incoming_volume arriving = {0};
    const bool arrives = !status && !transfer->place;
    const bool is_whole_file = transfer->place && transfer->span.length == 0; /* reading changes the span */
    if (arrives)
        status = incoming_volume_open(&arriving, transfer->stream, err);
    struct tree_update *update = transfer->updates ? tree_update_new(transfer->btrfs) : NULL;
    struct gunzip *gunzip = NULL;
    struct shifted_backup shifted = {0};
    struct vzdump_reader vzdump = {0};
    if (!status && transfer->vzdump)
        status = vzdump__open(&vzdump, &(struct file_range){transfer->stream, 0, lseek(transfer->stream, 0, SEEK_END)}, err);
    struct archive *in = arrives ? arriving.archive : status ? NULL : transfer->vzdump ? vzdump.tar : open_backup(transfer, &gunzip, &shifted, err), *disk = archive_write_disk_new();
    if (!disk)
        core_oom();
    if (!status && !in)
        status = err->code;
    archive_write_disk_set_options(disk, ARCHIVE_EXTRACT_OWNER | ARCHIVE_EXTRACT_PERM | ARCHIVE_EXTRACT_TIME | ARCHIVE_EXTRACT_ACL | ARCHIVE_EXTRACT_XATTR |
                                             ARCHIVE_EXTRACT_SECURE_SYMLINKS | ARCHIVE_EXTRACT_SECURE_NODOTDOT | ARCHIVE_EXTRACT_SECURE_NOABSOLUTEPATHS |
                                             (transfer->place ? ARCHIVE_EXTRACT_SPARSE : 0)); /* disks are mostly zeros */
    while (!status) {
        struct archive_entry *entry;
        int rc = shifted.tar ? shifted_backup_next(&shifted, &entry) : archive_read_next_header(in, &entry);
        if (rc == ARCHIVE_EOF && is_whole_file && helper__archive_is_cut(in))
            status = error_set(err, STATUS_INVALID_ARGUMENT, "The backup is damaged: it is truncated");
        if (rc == ARCHIVE_EOF)
            break;
        bool taken = true;
        if (rc != ARCHIVE_OK && (rc < ARCHIVE_WARN || !transfer->place)) /* others write what this library only warns of */
            status = error_set(err, STATUS_DATA_LOSS, transfer->place ? "The backup is damaged: %s" : "The transfer is damaged: %s",
                               archive_error_string(in) ? archive_error_string(in) : "it is truncated");
        if (!status && transfer->place)
            helper__decode_attributes(entry);
        if (!status && transfer->place)
            status = transfer->vzdump ? vzdump__adopt_entry(transfer->vzdump, entry, &taken, err) : helper__adopt_entry(entry, transfer->place, &transfer->owners, &taken, err);
        if (!status && taken)
            result->omitted |= helper__filter_attributes(entry, transfer->privileged, transfer->btrfs);
        if (!status && taken)
            status = restore_entry(in, arrives ? &arriving : NULL, disk, entry, &transfer->in, &unchecked, &closed, update, result, err);
        if (!status && taken)
            helper__flags_defer(&flags, entry);
    }
    if (update && !status)
        status = tree_update_finish(update, err);
    tree_update_free(update);
    if (archive_write_close(disk) != ARCHIVE_OK && !status)
        status = error_set(err, STATUS_INTERNAL, "Failed to restore the instance's files: %s", archive_error_string(disk));
    archive_write_free(disk);
    if (helper__flags_finish(&flags, !status, err))
        status = err->code;
    result->omitted |= flags.omitted;
    if (arrives)
        incoming_volume_close(&arriving);
    else if (transfer->vzdump)
        vzdump__close(&vzdump);
    else if (shifted.tar)
        shifted_backup_close(&shifted);
    else
        archive_read_free(in);
    const int whole = helper__gunzip_close(gunzip, !status, err);
    status = status ? status : whole;
    int ended = helper__subvolumes_close(&closed, !status && !transfer->open, err);
    return status ? status : ended;
}

struct restoring {
    struct transfer transfer;
    struct confined_result *result;
};

static int restore_confined(void *ud, int archive, struct error *err)
{
    struct restoring *restoring = ud;
    restoring->transfer.stream = archive;
    return helper__confined(&restoring->transfer.in, restore_work, &restoring->transfer, restoring->result, err);
}

/* "stream" (a pipe to read from), "target" (an existing empty folder), the id map -> "entries", "bytes". "open": no subvolume is made read-only. With "prefix" the stream is a backup, of which
 * the volume below that folder is restored; "owners": the ids that its files have, "folder": where in the target they go, "machine": see backup_format.h,
 * "skip" and "length": where they are in the stream, if that is uncompressed and goes on behind them, "update": the target is not empty (tree_update.h),
 * "privileged": the backup is trusted with the metadata that only the host's root can set. -> "omitted" (omissions.h).
 * With "vzdump" (see vzdump__read_volume()) the stream is a file that "disk-inspect" has verified, and "prefix" only says that it is a backup. */
int helper__restore(const json_t *in, json_t *out, struct error *err)
{
    const struct backup_place place = {helper__text(in, "prefix"), helper__text(in, "folder"), .machine = json_is_true(json_object_get(in, "machine"))};
    struct transfer transfer = {.in = helper__map(in, err), .place = *place.prefix ? &place : NULL, .open = json_is_true(json_object_get(in, "open"))};
    struct confined_result result = {0};
    int status = err->code ? (int)err->code : STATUS_OK;
    if (!status && transfer.place)
        status = id_ranges_read(json_object_get(in, "owners"), &transfer.owners, err);
    status = status ? status : open_stream(in, &transfer, O_RDONLY, err);
    if (status)
        return status;
    struct vzdump_volume vzdump = vzdump__read_volume(json_object_get(in, "vzdump"));
    transfer.vzdump = transfer.place && vzdump.mount_point ? &vzdump : NULL;
    transfer.span = (struct archive_span){.skip = helper__number(in, "skip", 0), .length = helper__number(in, "length", 0)};
    transfer.updates = transfer.place && json_is_true(json_object_get(in, "update"));
    transfer.privileged = !transfer.place || transfer.in.uid < 0 || json_is_true(json_object_get(in, "privileged"));
    transfer.in.attributes = transfer.in.scans = true;
    transfer.in.broker = transfer.privileged ? BROKER_WRITE : BROKER_NONE;
    if (transfer.updates) {
        char *root = xasprintf("%s/rootfs", helper__text(in, "target"));
        (void)file_locks_clear(root); /* the flags are set again after the last file */
        free(root);
    }
    transfer.in.folder = open(helper__text(in, "target"), O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (transfer.in.folder < 0)
        status = error_errno(err, errno, "Failed to open the target directory");
    status = status ? status : helper__give_folder(&transfer.in, err);
    transfer.btrfs = !status && helper__is_btrfs(transfer.in.folder);
    if (!status)
        status = helper__with_tar(transfer.stream, true, restore_confined, &(struct restoring){transfer, &result}, err);
    if (!status && !json_is_true(json_object_get(in, "unflushed"))) /* otherwise the caller flushes the target */
        status = helper__sync_volume(transfer.in.folder, err);
    if (transfer.in.folder >= 0)
        close(transfer.in.folder);
    close(transfer.stream);
    tell(out, &result);
    return status;
}
