/* The store in a mounted directory; see store.h. An object is a file, and an upload is a file beside it that is renamed
 * when it is complete. Other hosts can write to the directory, so no symbolic link below it is followed. */
#include "store.h"

#include "proto/core/json_text.h"
#include "server/model/backups/bucket_rules.h"
#include "server/model/instances/oci_rules.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#define PARTIAL "+partial-" /* no key has a plus sign */

enum {
    PAGE_ENTRIES_MAX = 1000,
    DEPTH_MAX = 256, /* of a list; a target's path and a key together have fewer parts */
    UPLOAD_ID_BYTES = 8,
    SLICES_PER_SECOND = 4,       /* of a transfer with a bandwidth limit */
    ABANDONED_S = 7 * 24 * 3600, /* an upload that has received nothing for this long is removed by the next one */
};

/* ---- the mount ---- */

static int check_marker(int fd, const char *directory, struct error *err)
{
    struct stat st;
    if (fstatat(fd, BUCKET_MARKER, &st, AT_SYMLINK_NOFOLLOW) == 0) {
        return STATUS_OK;
    }
    if (errno != ENOENT) {
        return error_errno(err, errno, "Failed to read %s", directory);
    }
    /* Only the administrator can tell a new file system from the mount point of a missing one. */
    json_t *words = json_pack("[s, s+]", "touch", directory, "/" BUCKET_MARKER);
    char *command = command_join(words, 0);
    error_set(err, STATUS_FAILED_PRECONDITION,
              "%s is not mounted, or was emptied: it lacks the file " BUCKET_MARKER
              ". Mount it. If it is mounted and its backups are lost, run \"%s\" to use it again",
              directory, command);
    free(command);
    json_decref(words);
    return STATUS_FAILED_PRECONDITION;
}

/* Everything else is opened relative to *fd, so it is on the file system that was checked. */
static int open_root(const json_t *in, int *fd, struct error *err)
{
    const char *directory = json_text(in, "directory");
    *fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (*fd < 0) {
        return errno == ENOENT
                   ? error_set(err, STATUS_FAILED_PRECONDITION, "%s does not exist or is not mounted", directory)
                   : error_set(err, STATUS_FAILED_PRECONDITION, "Failed to open %s: %s", directory, strerror(errno));
    }
    const int status = json_is_true(json_object_get(in, "unmarked")) ? STATUS_OK : check_marker(*fd, directory, err);
    if (status != STATUS_OK) {
        close(*fd);
    }
    return status;
}

int directory_check(const json_t *in, json_t *out, struct error *err)
{
    struct stat own, root;
    int fd = -1;
    if (open_root(in, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(out, "on_root",
                        json_boolean(fstat(fd, &own) == 0 && stat("/", &root) == 0 && own.st_dev == root.st_dev));
    close(fd);
    return STATUS_OK;
}

int directory_mark(const json_t *in, json_t *out, struct error *err)
{
    int root = -1;
    if (open_root(in, &root, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int fd = openat(root, BUCKET_MARKER, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0644);
    const bool ok = fd < 0
                        ? errno == EEXIST
                        : dprintf(fd, "This file shows covey that the directory is mounted. Do not delete it.\n") > 0 &&
                              fsync(fd) == 0 && fsync(root) == 0;
    const int status = ok ? STATUS_OK : error_errno(err, errno, "Failed to create " BUCKET_MARKER);
    if (fd >= 0) {
        close(fd);
    }
    close(root);
    return status;
}

/* ---- objects ---- */

static int open_directory(int parent, const char *name)
{
    return openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
}

struct place {
    int parent; /* the caller closes it */
    const char *name;
};

/* Opens the directory of "object". NOT_FOUND if that is missing, unless `creates`. */
static int open_place(const json_t *in, bool creates, struct place *out, struct error *err)
{
    out->name = json_text(in, "object");
    if (open_root(in, &out->parent, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const char *slash = NULL; (slash = strchr(out->name, '/')) != NULL; out->name = slash + 1) {
        char *part = xasprintf("%.*s", (int)(slash - out->name), out->name);
        errno = EINVAL;
        const bool exists =
            !str_eq(part, "..") &&
            (!creates || (mkdirat(out->parent, part, 0700) == 0 ? fsync(out->parent) == 0 : errno == EEXIST));
        const int next = exists ? open_directory(out->parent, part) : -1;
        const int status = next >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open the directory \"%s\"", part);
        free(part);
        close(out->parent);
        out->parent = next;
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static char *partial_name(const struct place *place, const char *upload)
{
    return xasprintf("%s" PARTIAL "%s", place->name, upload);
}

/* Opens the object, or with `upload` that upload's file. O_NONBLOCK keeps a FIFO in its place from blocking. */
static int open_file(const json_t *in, const char *upload, int flags, int *fd, struct error *err)
{
    struct place place;
    if (open_place(in, false, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *name = upload != NULL ? partial_name(&place, upload) : xstrdup(place.name);
    *fd = openat(place.parent, name, flags | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    const int status = *fd >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open \"%s\"", name);
    free(name);
    close(place.parent);
    return status;
}

static int directory_delete(const json_t *in, json_t *out, struct error *err)
{
    struct place place;
    if (open_place(in, false, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = unlinkat(place.parent, place.name, 0) == 0 || errno == ENOENT
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to delete \"%s\"", place.name);
    close(place.parent);
    return status;
}

/* ---- lists ---- */

struct page {
    const char *prefix, *after;
    json_t *objects;
    struct arena arena;
    size_t count;
    const char *last;
};

struct entry {
    const char *name;
    const char *key; /* a directory's ends with a slash, so that a walk in this order yields sorted keys */
    int64_t size;    /* -1 for a directory */
};

static int compare_entries(const void *a, const void *b)
{
    return strcmp(((const struct entry *)a)->key, ((const struct entry *)b)->key);
}

/* Leaves out unfinished uploads, and what file servers add: lost+found, .snapshot, #recycle and so on. */
static bool may_be_in_key(const char *name)
{
    return name[0] != '.' &&
           name[strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.~")] == '\0';
}

static int read_entries(DIR *directory, const char *path, struct page *page, struct entry **out, size_t *count,
                        struct error *err)
{
    for (const struct dirent *found = NULL; errno = 0, (found = readdir(directory)) != NULL;) {
        const char *name = found->d_name, *key = arena_printf(&page->arena, "%s%s", path, name);
        struct stat st;
        if (!may_be_in_key(name) || !str_prefix(key, page->prefix)) {
            continue;
        }
        if (fstatat(dirfd(directory), name, &st, AT_SYMLINK_NOFOLLOW) < 0) {
            if (errno == ENOENT) {
                continue;
            }
            break;
        }
        if (S_ISDIR(st.st_mode) || S_ISREG(st.st_mode)) {
            *out = arena_grow(&page->arena, *out, *count, sizeof **out);
            (*out)[(*count)++] =
                (struct entry){key + strlen(path), S_ISDIR(st.st_mode) ? arena_printf(&page->arena, "%s/", key) : key,
                               S_ISDIR(st.st_mode) ? -1 : st.st_size};
        }
    }
    if (errno != 0) {
        return error_errno(err, errno, "Failed to list \"%s\"", path);
    }
    if (*count > 1) {
        qsort(*out, *count, sizeof **out, compare_entries);
    }
    return STATUS_OK;
}

/* Takes `fd`, which is negative if opening the directory has just failed. */
static int walk(int fd, const char *path, unsigned depth, struct page *page, struct error *err)
{
    DIR *directory = fd >= 0 ? fdopendir(fd) : NULL;
    if (directory == NULL) { /* one that has just been deleted has no backups */
        return fd < 0 && errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to list \"%s\"", path);
    }
    struct entry *entries = NULL;
    size_t count = 0;
    int status = read_entries(directory, path, page, &entries, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK && page->count < PAGE_ENTRIES_MAX; i++) {
        const struct entry *one = &entries[i];
        const bool is_new = strcmp(one->key, page->after) > 0;
        if (one->size < 0) {
            if ((is_new || str_prefix(page->after, one->key)) && depth < DEPTH_MAX) {
                status = walk(open_directory(fd, one->name), one->key, depth + 1, page, err);
            }
        } else if (is_new) {
            json_array_append_new(page->objects,
                                  json_pack("{s:s, s:I}", "key", one->key, "size", (json_int_t)one->size));
            page->last = one->key;
            page->count++;
        }
    }
    closedir(directory);
    return status;
}

static int directory_list(const json_t *in, json_t *out, struct error *err)
{
    struct page page = {.prefix = json_text(in, "object"),
                        .after = json_text(in, *json_text(in, "next") != '\0' ? "next" : "after"),
                        .objects = json_array()};
    struct place place;
    struct error missing = ERROR_INIT;
    json_object_set_new(out, "objects", page.objects);
    if (open_place(in, false, &place, &missing) == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    if (missing.code != STATUS_OK) {
        *err = missing;
        return (int)err->code;
    }
    arena_init(&page.arena);
    const int status =
        walk(place.parent, arena_strndup(&page.arena, page.prefix, (size_t)(place.name - page.prefix)), 0, &page, err);
    if (page.count == PAGE_ENTRIES_MAX) {
        json_object_set_new(out, "next", json_string(page.last));
    }
    arena_clear(&page.arena);
    return status;
}

/* ---- transfers ---- */

/* Returns how much to move next, after waiting until the bandwidth limit allows it. 0 ends the transfer. */
static size_t next_slice(const json_t *in, int64_t since_ms, int64_t done, int64_t len)
{
    const int64_t rate = number_of(in, "bytes_per_second");
    if (rate <= 0) {
        return (size_t)(len - done);
    }
    poll(NULL, 0, (int)MAX(since_ms + done * 1000 / rate - time_mono_ms(), 0));
    return (size_t)MIN(len - done, MAX(rate / SLICES_PER_SECOND, 1));
}

static int directory_read(const json_t *in, int64_t from, int64_t len, struct buf *out, struct error *err)
{
    const int64_t since_ms = time_mono_ms();
    int fd = -1;
    if (open_file(in, NULL, O_RDONLY, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *data = buf_grow(out, (size_t)len);
    int64_t done = 0;
    ssize_t n = 1;
    for (size_t slice = 0; n > 0 && (slice = next_slice(in, since_ms, done, len)) > 0; done += MAX(n, 0)) {
        n = pread(fd, data + done, slice, from + done);
    }
    out->len = (size_t)done;
    data[done] = '\0';
    const int status = n >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to read the backup");
    close(fd);
    return status;
}

/* Each slice is flushed. Otherwise a network file system would send the cached ones at full speed. */
static int directory_write(const json_t *in, const struct store_part *part, struct buf *etags, struct error *err)
{
    const int64_t since_ms = time_mono_ms(), len = (int64_t)part->data.len;
    int fd = -1, status = STATUS_OK;
    if (open_file(in, json_text(in, "upload"), O_WRONLY, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    int64_t done = 0;
    for (size_t slice = 0; status == STATUS_OK && (slice = next_slice(in, since_ms, done, len)) > 0;) {
        const ssize_t n = pwrite(fd, part->data.data + done, slice, part->offset + done);
        status = n > 0 && fdatasync(fd) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to write the backup");
        done += n;
    }
    close(fd);
    buf_puts(etags, "-");
    return status;
}

/* Removes the abandoned uploads beside the object, and those whose names begin with `own` unless that is NULL. */
static void remove_uploads(const struct place *place, const char *own)
{
    const int fd = open_directory(place->parent, ".");
    DIR *directory = fd >= 0 ? fdopendir(fd) : NULL;
    for (const struct dirent *found = NULL; directory != NULL && (found = readdir(directory)) != NULL;) {
        const char *name = found->d_name;
        struct stat st;
        if (strstr(name, PARTIAL) != NULL && fstatat(fd, name, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
            ((own != NULL && str_prefix(name, own)) || time(NULL) - st.st_mtime > ABANDONED_S)) {
            unlinkat(fd, name, 0); /* a file that stays is invisible, and a later upload removes it */
        }
    }
    if (directory != NULL) {
        closedir(directory);
    }
}

static int directory_begin(const json_t *in, json_t *out, struct error *err)
{
    char upload[2 * UPLOAD_ID_BYTES + 1];
    struct place place;
    if (open_place(in, true, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    remove_uploads(&place, NULL);
    random_hex(upload, UPLOAD_ID_BYTES);
    char *name = partial_name(&place, upload);
    const int fd = openat(place.parent, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    const int status = fd >= 0 && close(fd) == 0
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to create a file in %s", json_text(in, "directory"));
    json_object_update_new(out, json_pack("{s:s, s:s}", "upload", upload, "region", json_text(in, "region")));
    free(name);
    close(place.parent);
    return status;
}

static int directory_complete(const json_t *in, json_t *out, struct error *err)
{
    struct place place;
    struct stat st = {0};
    if (open_place(in, false, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *name = partial_name(&place, json_text(in, "upload"));
    const int fd =
        openat(place.parent, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC); /* NFS refreshes the size */
    int status = fd >= 0 && fstat(fd, &st) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to open \"%s\"", name);
    if (status == STATUS_OK && st.st_size != number_of(in, "size")) {
        status = error_set(err, STATUS_DATA_LOSS, "The directory has only a part of the backup");
    }
    if (status == STATUS_OK &&
        (renameat(place.parent, name, place.parent, place.name) < 0 || fsync(place.parent) < 0)) {
        status = error_errno(err, errno, "Failed to rename \"%s\"", name);
    }
    if (fd >= 0) {
        close(fd);
    }
    free(name);
    close(place.parent);
    return status;
}

static int directory_abort(const json_t *in, json_t *out, struct error *err)
{
    struct place place;
    if (open_place(in, false, &place, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *own = partial_name(&place, json_text(in, "upload"));
    remove_uploads(&place, own);
    free(own);
    close(place.parent);
    return STATUS_OK;
}

const struct store directory_store = {.list = directory_list,
                                      .remove = directory_delete,
                                      .begin = directory_begin,
                                      .write = directory_write,
                                      .complete = directory_complete,
                                      .abort = directory_abort,
                                      .read = directory_read,
                                      .put = store_put_as_upload};
