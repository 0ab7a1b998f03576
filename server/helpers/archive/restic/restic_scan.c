/* Compares the volumes of a backup with the manifest of its parent, and writes the next manifest. A file that restic
 * would skip is hashed unless the rule in server/model/unchanged.h takes it for unchanged, and also when its turn has
 * come. restic must read the file if its hash differs or is unknown. See restic_parent.h.
 *
 * Runs in a child, whose exit releases everything. The volumes may be in use, so no link is followed. */
#include "restic_parent.h"

#include "proto/core/url.h"
#include "server/helpers/archive/changes/changes.h"
#include "server/helpers/archive/entries.h"
#include "server/helpers/common/confine.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/machine_state_keys.h"
#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <unistd.h>

enum {
    OPEN_FLAGS = O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_NOATIME | O_CLOEXEC,
    BLOCK_BYTES = 64 << 10,
    /* A file of this size may not stay in the cache until restic reads it. Disks and databases change between most
     * backups, and so get a hash only once they have stopped changing. */
    LARGE_BYTES = 64 << 20,
    FINDINGS_NAMED_MAX = 3,
    FINDING_BYTES_MAX = 100,
};

struct scan {
    struct restic_parent *parent;
    EVP_CIPHER_CTX *hasher;

    /* The current volume. */
    const char *volume;
    size_t prefix_length; /* in `path` */
    bool is_machine;
    bool is_snapshot;  /* of a user; it never changes */
    bool is_in_place;  /* it can change during the backup */
    bool is_in_use;    /* a write may be in progress */
    bool continues;    /* its times can be compared with those of the manifest */
    bool was_in_place; /* for the parent */
    struct unchanged_baseline baseline;
    char path[HELPER_PATH_BYTES_MAX]; /* of the current file, in the snapshot */
};

struct file {
    int parent;
    const char *name;
    struct stat st;
    bool is_mount;
    const struct manifest_entry *old; /* or NULL */
    struct manifest_piece old_hash;   /* its length is 0 if there is none */
};

static const char *path_in_volume(const struct scan *scan)
{
    return scan->path + scan->prefix_length;
}

static const char *path_on_host(const struct scan *scan)
{
    return arena_printf(&scan->parent->session->arena, "%s%s", scan->volume, path_in_volume(scan));
}

/* ---- findings ---- */

/* Returns the path as "covey backup pull" takes it. In restic, it is /backup/KIND/rootfs/PATH, or
 * /backup/[KIND-]snapshots/NAME/rootfs/PATH. Sets *snapshot to that NAME, or to NULL. Changes `path`, and returns
 * NULL if it has another form. */
static char *strip_prefix(char *path, const char **snapshot)
{
    char *rest = path + (*path == '/');
    strsep(&rest, "/");
    const char *kind = strsep(&rest, "/");
    *snapshot = kind != NULL && strstr(kind, "snapshots") != NULL ? strsep(&rest, "/") : NULL;
    return rest != NULL && str_prefix(rest, "rootfs/") ? rest + strlen("rootfs/") : NULL;
}

/* A container has chosen the name, and an operator reads it. */
void restic__add_finding(json_t *names, int64_t *count, const char *path)
{
    if (++*count > FINDINGS_NAMED_MAX) {
        return;
    }
    struct buf name = {0};
    char *copy = xstrdup(path);
    const char *snapshot = NULL;
    char *rest = strip_prefix(copy, &snapshot);
    if (rest == NULL) { /* one of covey's own files, such as a template */
        snapshot = NULL;
        free(copy);
        copy = xstrdup(path);
        rest = copy + (*copy == '/');
    }
    while (rest != NULL) {
        buf_puts(&name, "/");
        url_escape(&name, strsep(&rest, "/"));
    }
    const size_t excess = name.len > FINDING_BYTES_MAX ? name.len - FINDING_BYTES_MAX : 0;
    if (snapshot != NULL) {
        buf_puts(&name, " in the snapshot ");
        url_escape(&name, snapshot);
    }
    json_array_append_new(names, json_sprintf("%s%s", excess > 0 ? "..." : "", name.data + excess));
    free(copy);
    buf_free(&name);
}

/* A wildcard stands for all unusual bytes. A pattern that matches further files only makes restic read those too. */
static void add_reread(const struct scan *scan)
{
    struct buf pattern = {0};
    if (json_array_size(scan->parent->rereads) > RESTIC_REREADS_MAX) {
        return;
    }
    for (const char *at = scan->path; *at != '\0'; at++) {
        if (isalnum((unsigned char)*at) || strchr("/._-", *at) != NULL) {
            buf_add(&pattern, at, 1);
        } else if (pattern.len == 0 || pattern.data[pattern.len - 1] != '*') {
            buf_puts(&pattern, "*");
        }
    }
    json_array_append_new(scan->parent->rereads, json_string(pattern.data));
    buf_free(&pattern);
}

/* ---- contents ---- */

enum reading { READ_SKIPPED, READ_DONE, READ_FAILED, READ_DAMAGED };

/* GMAC, as in changes_send.c. Blocks of zeros are left out, because the kernel may report other holes later. */
static enum reading hash_contents(const struct scan *scan, int fd, off_t size, uint8_t hash[PIECE_HASH_BYTES])
{
    static const uint8_t nonce[12], zeros[BLOCK_BYTES];
    static uint8_t block[BLOCK_BYTES];
    int unused = 0;
    bool hashed = EVP_EncryptInit_ex(scan->hasher, NULL, NULL, NULL, nonce) == 1;
    for (off_t at = 0; hashed && at < size; at += BLOCK_BYTES) {
        const off_t data = size > BLOCK_BYTES ? lseek(fd, at, SEEK_DATA) : at;
        if (data < 0 && errno == ENXIO) {
            break;
        }
        at = data - data % BLOCK_BYTES;
        const ssize_t length = data >= 0 ? pread(fd, block, BLOCK_BYTES, at) : -1;
        if (length < 0) {
            return errno == EIO || errno == EUCLEAN || errno == EBADMSG ? READ_DAMAGED : READ_FAILED;
        }
        hashed = memcmp(block, zeros, (size_t)length) == 0 ||
                 (EVP_EncryptUpdate(scan->hasher, NULL, &unused, (const uint8_t *)&at, sizeof at) == 1 &&
                  EVP_EncryptUpdate(scan->hasher, NULL, &unused, block, (int)length) == 1);
    }
    return hashed && EVP_EncryptFinal_ex(scan->hasher, hash, &unused) == 1 &&
                   EVP_CIPHER_CTX_ctrl(scan->hasher, EVP_CTRL_GCM_GET_TAG, PIECE_HASH_BYTES, hash) == 1
               ? READ_DONE
               : READ_FAILED;
}

static bool is_still_the_same(int fd, const struct stat *before)
{
    struct stat now;
    return fstat(fd, &now) == 0 && S_ISREG(now.st_mode) && now.st_ino == before->st_ino &&
           unchanged_time_ns(now.st_ctim) == unchanged_time_ns(before->st_ctim);
}

static enum reading read_file(const struct scan *scan, const struct file *file, struct manifest_piece *hash)
{
    const int fd = openat(file->parent, file->name, OPEN_FLAGS);
    if (fd < 0) {
        return READ_FAILED;
    }
    enum reading result =
        is_still_the_same(fd, &file->st) ? hash_contents(scan, fd, file->st.st_size, hash->hash) : READ_FAILED;
    if (!is_still_the_same(fd, &file->st)) {
        result = READ_FAILED;
    }
    close(fd);
    hash->length = result == READ_DONE;
    return result;
}

/* ---- files ---- */

static struct manifest_entry describe_file(const struct scan *scan, const struct file *file, const char *name)
{
    struct manifest_entry entry = {
        .kind = ENTRY_FILE,
        .inode = file->st.st_ino,
        .changed_ns = (uint64_t)unchanged_time_ns(file->st.st_ctim),
        .size = (uint64_t)file->st.st_size,
        .settled = scan->is_snapshot || (!file->is_mount && unchanged_is_settled(scan->baseline, file->st.st_ctim))};
    snprintf(entry.name, sizeof entry.name, "%s", name);
    return entry;
}

/* The parent may have this state of the file, although the scan of that backup has seen another one. */
static bool has_changed_during_parent(const struct scan *scan, const struct file *file)
{
    const struct parent_header *old = &scan->parent->old;
    return scan->was_in_place && !unchanged_is_settled(old->baseline, file->st.st_ctim) &&
           unchanged_time_ns(file->st.st_ctim) <= old->read_until_ns;
}

/* Whether restic, which reads the file at another instant, gets the same bytes as the scan. */
static bool is_at_rest(const struct scan *scan, const struct file *file, const struct manifest_entry *entry)
{
    return !scan->is_in_place || entry->settled ||
           (!scan->is_in_use && !file->is_mount && unchanged_predates(scan->baseline, file->st.st_ctim));
}

/* For a file that restic would skip. Returns the hash of the contents that the new snapshot will have. */
static struct manifest_piece check_skipped(const struct scan *scan, const struct file *file, bool appears_unchanged,
                                           bool at_rest)
{
    struct restic_parent *parent = scan->parent;
    struct manifest_piece hash = {0};
    const bool has_hash = file->old_hash.length != 0;
    const enum reading result = has_hash || at_rest ? read_file(scan, file, &hash) : READ_SKIPPED;
    if (result == READ_DONE && has_hash && memcmp(hash.hash, file->old_hash.hash, sizeof hash.hash) == 0) {
        return hash;
    }
    if (result == READ_DAMAGED && appears_unchanged) {
        restic__add_finding(parent->unreadable, &parent->unreadable_count, scan->path);
        return file->old_hash;
    }
    /* Times from another epoch permit no skip, but a boot must not hide the damage of a file. */
    if (result == READ_DONE && has_hash && file->old->settled && (scan->continues || !scan->is_snapshot)) {
        restic__add_finding(parent->silent, &parent->silent_count, scan->path);
    } else if (result == READ_DONE && appears_unchanged) {
        json_object_set_new(parent->suspects, scan->path, json_string(path_on_host(scan))); /* unless not UTF-8 */
    }
    add_reread(scan);
    return at_rest ? hash : (struct manifest_piece){0};
}

static void visit_file(const struct scan *scan, struct file *file, const char *name)
{
    const struct restic_parent *parent = scan->parent;
    const struct manifest_entry entry = describe_file(scan, file, name), *old = file->old;
    const bool is_same =
        old != NULL && old->inode == entry.inode && old->changed_ns == entry.changed_ns && old->size == entry.size;
    const bool appears_unchanged = is_same && old->settled && scan->continues;
    struct manifest_piece hash = {0};
    if (!is_same) {
        file->old_hash = hash;
    }
    if (appears_unchanged && !parent->reads_all && !unchanged_is_due(scan->path, parent->next.run)) {
        hash = file->old_hash;
    } else if (is_same || has_changed_during_parent(scan, file)) {
        hash = check_skipped(scan, file, appears_unchanged, is_at_rest(scan, file, &entry));
    } else if (file->st.st_size < LARGE_BYTES && is_at_rest(scan, file, &entry)) {
        read_file(scan, file, &hash); /* restic reports a failure */
    }
    manifest__put_entry(parent->next_file, &entry);
    if (hash.length != 0) {
        manifest__put_piece(parent->next_file, &hash);
    }
    manifest__put_piece(parent->next_file, &(const struct manifest_piece){0});
}

/* ---- directories ---- */

static bool scan_directory(struct scan *scan, int fd, FILE *old);

/* Like restic's mount of it, the result shows nothing that is mounted below the directory. */
static int open_without_mounts(const char *path)
{
    const int tree = open_tree(AT_FDCWD, path, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC);
    if (tree < 0) {
        return -1;
    }
    return openat(tree, ".", OPEN_FLAGS | O_DIRECTORY); /* the mount lasts as long as `tree` stays open */
}

static bool is_left_out(const struct scan *scan)
{
    const char *path = path_in_volume(scan);
    return str_prefix(path, "/" VOLUME_MARKS) || str_prefix(path, "/" BACKUP_CONFIG) ||
           (scan->parent->skips_disks && str_eq(path, "/rootfs/" MACHINE_DISK_NAME)) ||
           (scan->is_machine && str_prefix(path, "/rootfs/" MACHINE_STATE_NAME));
}

/* The file of a raw RBD image is mounted over the volume's own. */
static int describe_name(const struct scan *scan, struct file *file)
{
    struct statx info;
    if (str_eq(path_in_volume(scan), "/rootfs/" MACHINE_DISK_NAME) &&
        statx(AT_FDCWD, path_on_host(scan), AT_SYMLINK_NOFOLLOW, STATX_TYPE, &info) == 0 &&
        (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0) {
        *file = (struct file){.parent = AT_FDCWD, .name = path_on_host(scan), .is_mount = true};
    }
    return fstatat(file->parent, file->name, &file->st, AT_SYMLINK_NOFOLLOW);
}

static bool visit_directory(struct scan *scan, const struct file *file, FILE *old)
{
    struct manifest_entry entry = {.kind = ENTRY_DIRECTORY};
    const int fd = str_eq(path_in_volume(scan), "/rootfs") ? open_without_mounts(path_on_host(scan))
                                                           : openat(file->parent, file->name, OPEN_FLAGS | O_DIRECTORY);
    if (fd < 0 && !(scan->is_in_place && helper__has_vanished(errno))) {
        return false;
    }
    if (fd < 0) {
        manifest__skip(old, ENTRY_DIRECTORY);
        return true;
    }
    snprintf(entry.name, sizeof entry.name, "%s", file->name);
    manifest__put_entry(scan->parent->next_file, &entry);
    const bool scanned = scan_directory(scan, fd, old);
    close(fd);
    return scanned;
}

/* `old` is the manifest's entry with this name, or NULL. Its content is still unread. */
static bool visit_name(struct scan *scan, int parent, const char *name, const struct manifest_entry *old)
{
    FILE *manifest = scan->parent->old_file;
    struct file file = {.parent = parent, .name = name};
    if (describe_name(scan, &file) < 0 && !(scan->is_in_place && helper__has_vanished(errno))) {
        return false;
    }
    const enum entry_kind kind = is_left_out(scan)          ? ENTRY_NONE
                                 : S_ISDIR(file.st.st_mode) ? ENTRY_DIRECTORY
                                 : S_ISREG(file.st.st_mode) ? ENTRY_FILE
                                                            : ENTRY_NONE;
    if (old != NULL && old->kind != kind) {
        manifest__skip(manifest, old->kind);
        old = NULL;
    }
    if (kind == ENTRY_DIRECTORY) {
        return visit_directory(scan, &file, old != NULL ? manifest : NULL);
    }
    if (old != NULL) {
        file.old = old;
        manifest__get_piece(manifest, &file.old_hash);
    }
    if (file.old_hash.length != 0) {
        manifest__skip(manifest, ENTRY_FILE);
    }
    if (kind == ENTRY_FILE) {
        visit_file(scan, &file, name);
    }
    return true;
}

static int is_child(const struct dirent *entry)
{
    return !str_eq(entry->d_name, ".") && !str_eq(entry->d_name, "..");
}

static int compare_names(const struct dirent **a, const struct dirent **b)
{
    return strcmp((*a)->d_name, (*b)->d_name);
}

/* Merges the directory's names with the entries that `old` has next. NULL stands for an empty directory. */
static bool scan_directory(struct scan *scan, int fd, FILE *old)
{
    struct dirent **names = NULL;
    struct manifest_entry entry;
    const size_t length = strlen(scan->path), space = sizeof scan->path - length;
    const int count = scandirat(fd, ".", &names, is_child, compare_names);
    bool scanned = count >= 0 || (scan->is_in_place && helper__has_vanished(errno));
    manifest__get_entry(old, &entry);
    for (int i = 0; scanned && (i < count || entry.kind != ENTRY_NONE);) {
        const int order = i >= count ? -1 : entry.kind == ENTRY_NONE ? 1 : strcmp(entry.name, names[i]->d_name);
        if (order < 0) {
            manifest__skip(old, entry.kind);
        } else {
            const char *name = names[i]->d_name;
            scanned = (size_t)snprintf(scan->path + length, space, "/%s", name) < space &&
                      visit_name(scan, fd, name, order == 0 ? &entry : NULL);
            while (i < count && str_eq(names[i]->d_name, name)) { /* it was created again meanwhile */
                i++;
            }
        }
        if (order <= 0) {
            manifest__get_entry(old, &entry);
        }
    }
    scan->path[length] = '\0';
    for (int i = 0; i < count; i++) {
        free(names[i]);
    }
    free(names);
    manifest__put_entry(scan->parent->next_file, &(const struct manifest_entry){.kind = ENTRY_NONE});
    return scanned;
}

/* ---- volumes ---- */

struct section {
    char prefix[HELPER_PATH_BYTES_MAX];   /* "" at the end of the manifest */
    char snapshot[HELPER_PATH_BYTES_MAX]; /* its directory, which has a unique name; "" for the last volume */
};

static bool read_section(FILE *in, struct section *out)
{
    *out = (struct section){0};
    return in == NULL || (changes__get_text(in, out->prefix, sizeof out->prefix) &&
                          (*out->prefix == '\0' || changes__get_text(in, out->snapshot, sizeof out->snapshot)));
}

/* `old` is the manifest's section with this prefix, or NULL. */
static bool scan_volume(struct scan *scan, const json_t *volume, bool is_last, const struct section *old)
{
    const struct restic_parent *parent = scan->parent;
    const char *view = is_last ? helper__text(parent->session->in, "view") : "";
    FILE *manifest = old != NULL ? parent->old_file : NULL;
    *scan = (struct scan){.parent = scan->parent,
                          .hasher = scan->hasher,
                          .volume = helper__text(volume, "volume"),
                          .is_machine = json_is_true(json_object_get(volume, "machine")),
                          .is_snapshot = !is_last,
                          .is_in_place = str_eq(view, "in-place"),
                          .is_in_use = json_is_true(json_object_get(parent->session->in, "in_use")),
                          .was_in_place = is_last && parent->old.read_until_ns != 0,
                          .baseline = parent->next.baseline};
    scan->continues = old != NULL && (is_last ? unchanged_continues(parent->old.baseline, scan->baseline)
                                              : str_eq(old->snapshot, scan->volume));
    scan->prefix_length = (size_t)snprintf(scan->path, sizeof scan->path, "/%s", helper__text(volume, "prefix"));
    changes__put_text(parent->next_file, helper__text(volume, "prefix"));
    changes__put_text(parent->next_file, is_last ? "" : scan->volume);
    if (str_eq(view, "copy")) { /* its files are new, and no later backup sees them again */
        manifest__skip(manifest, ENTRY_DIRECTORY);
        manifest__put_entry(parent->next_file, &(const struct manifest_entry){.kind = ENTRY_NONE});
        return true;
    }
    const int fd = open_without_mounts(scan->volume);
    if (fd < 0) {
        return false;
    }
    const bool scanned = scan->prefix_length < sizeof scan->path && scan_directory(scan, fd, manifest);
    close(fd);
    return scanned;
}

static int compare_prefixes(const void *a, const void *b)
{
    return strcmp(helper__text(*(const json_t *const *)a, "prefix"), helper__text(*(const json_t *const *)b, "prefix"));
}

static bool scan_volumes(struct scan *scan, const json_t *volumes)
{
    static struct section old;
    FILE *manifest = scan->parent->old_file;
    const size_t count = json_array_size(volumes);
    const json_t **sorted = arena_alloc(&scan->parent->session->arena, count * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        sorted[i] = json_array_get(volumes, i);
    }
    qsort(sorted, count, sizeof(void *), compare_prefixes);
    bool scanned = read_section(manifest, &old);
    for (size_t i = 0; scanned && (i < count || *old.prefix != '\0');) {
        const int order = i == count            ? -1
                          : *old.prefix == '\0' ? 1
                                                : strcmp(old.prefix, helper__text(sorted[i], "prefix"));
        if (order < 0) {
            manifest__skip(manifest, ENTRY_DIRECTORY);
        } else {
            scanned =
                scan_volume(scan, sorted[i], sorted[i] == json_array_get(volumes, count - 1), order == 0 ? &old : NULL);
            i++;
        }
        scanned = scanned && (order > 0 || read_section(manifest, &old));
    }
    changes__put_text(scan->parent->next_file, "");
    return scanned && (manifest == NULL || (!feof(manifest) && !ferror(manifest) && getc(manifest) == EOF));
}

bool restic__scan(struct restic_parent *parent)
{
    static struct scan scan;
    scan.parent = parent;
    scan.hasher = EVP_CIPHER_CTX_new();
    return scan.hasher != NULL &&
           EVP_EncryptInit_ex(scan.hasher, EVP_aes_128_gcm(), NULL, parent->next.key, NULL) == 1 &&
           scan_volumes(&scan, json_object_get(parent->session->in, "volumes"));
}
