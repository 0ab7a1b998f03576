/* `send-changes`: compares a volume with the manifest of its copy, and writes the changes and a new manifest
 * (changes.h). The volume may be in use, except in the last pass, after which the copy equals it.
 *
 * A file is skipped only under the rule in server/model/unchanged.h. Every other file is read again, and only pieces
 * with another hash are sent. Runs in a confined child. */
#include "changes.h"

#include "server/helpers/archive/commands.h"
#include "server/helpers/archive/entries.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/writeback.h"
#include "server/model/machines/machine_files.h"
#include "server/model/unchanged.h"
#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>
#include <uthash.h>

enum { HASH_KEY_BYTES = 16 };

/* The start of a manifest. Only a manifest that a pass has written has more than the key, and only the member that ran
 * that pass reads it. */
struct manifest_header {
    uint8_t key[HASH_KEY_BYTES]; /* of the hashes */
    struct unchanged_baseline baseline;
};

/* The first name under which this pass has seen a file with several. */
struct first_name {
    struct file_version {
        uint64_t device, inode, changed_ns;
    } key;
    const char *path;
    bool sent;
    UT_hash_handle hh;
};

struct sender {
    struct confined in;
    FILE *out;
    FILE *old, *next; /* the manifests; NULL in the first pass and in the last one, respectively */
    bool last;
    bool in_use; /* files may vanish */
    enum copy_scope scope;
    bool without_disk;                /* a machine's disk is sent as a hole, and no further pass follows */
    struct manifest_header header;    /* of the next manifest */
    struct unchanged_baseline copied; /* of the old manifest; zeroed unless the current one continues it */
    bool is_below_change;             /* the current directory, or one above it, has changed since then */
    EVP_CIPHER_CTX *hasher;
    struct first_name *first_names;
    struct arena names;               /* for first_names */
    struct arena scratch;             /* for one file */
    char path[HELPER_PATH_BYTES_MAX]; /* of the current file; its size limits the depth */
    uint8_t piece[PIECE_BYTES];
};

/* One name in a directory. */
struct visit {
    int parent;
    const char *name;
    struct stat st;
    int fd;                           /* of a regular file or a directory, once it is open */
    const struct manifest_entry *old; /* what the copy has under this name, or NULL; its content is still unread */
    bool vanished;                    /* set instead of sending anything */
};

static int read_failed(const struct sender *sender, int why, struct error *err)
{
    return changes__read_failed(sender->path, why, err);
}

static int vanish_or_fail(const struct sender *sender, struct visit *visit, int why, struct error *err)
{
    visit->vanished = sender->in_use && helper__has_vanished(why);
    return visit->vanished ? STATUS_OK : read_failed(sender, why, err);
}

static int check_stream(const struct sender *sender, struct error *err)
{
    const bool failed = ferror(sender->out) || (sender->next != NULL && ferror(sender->next));
    return failed ? error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted") : STATUS_OK;
}

static void put_change(const struct sender *sender, enum change change, const char *name)
{
    changes__put_number(sender->out, change);
    changes__put_text(sender->out, name);
}

static void remove_old(const struct sender *sender, const struct manifest_entry *old)
{
    if (old != NULL) {
        put_change(sender, CHANGE_REMOVE, old->name);
        manifest__skip(sender->old, old->kind);
    }
}

/* ---- the content of regular files ---- */

/* GMAC with a key that the container never sees. It is several times faster than SHA-256. */
static bool hash_piece(struct sender *sender, struct manifest_piece *piece)
{
    static const uint8_t nonce[12];
    int length = 0;
    return EVP_EncryptInit_ex(sender->hasher, NULL, NULL, NULL, nonce) == 1 &&
           EVP_EncryptUpdate(sender->hasher, NULL, &length, sender->piece, (int)piece->length) == 1 &&
           EVP_EncryptFinal_ex(sender->hasher, piece->hash, &length) == 1 &&
           EVP_CIPHER_CTX_ctrl(sender->hasher, EVP_CTRL_GCM_GET_TAG, sizeof piece->hash, piece->hash) == 1;
}

/* Zeros stand for what was truncated since the file was described. */
static int read_piece(struct sender *sender, int fd, const struct manifest_piece *piece, struct error *err)
{
    size_t done = 0;
    for (ssize_t n = 1; n > 0 && done < piece->length; done += (size_t)n) {
        n = pread(fd, sender->piece + done, piece->length - done, (off_t)(piece->offset + done));
        if (n < 0) {
            return read_failed(sender, errno, err);
        }
    }
    memset(sender->piece + done, 0, piece->length - done);
    return STATUS_OK;
}

/* Turns the copy's pieces that begin before `end` into holes, up to one that has the place of `kept`. */
static void drop_pieces(const struct sender *sender, struct manifest_piece *old, uint64_t end,
                        const struct manifest_piece *kept)
{
    while (old->length != 0 && old->offset < end && (old->offset != kept->offset || old->length != kept->length)) {
        changes__put_number(sender->out, CHANGE_HOLE);
        changes__put_number(sender->out, old->offset);
        changes__put_number(sender->out, old->length);
        manifest__get_piece(sender->old, old);
    }
}

/* `old` is the copy's next piece. */
static int send_piece(struct sender *sender, int fd, struct manifest_piece *piece, struct manifest_piece *old,
                      struct error *err)
{
    drop_pieces(sender, old, piece->offset + piece->length, piece);
    const bool compares = old->length == piece->length && old->offset == piece->offset;
    if (read_piece(sender, fd, piece, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((compares || !sender->last) && !hash_piece(sender, piece)) {
        return error_set(err, STATUS_INTERNAL, "Failed to compute a hash");
    }
    if (!compares || memcmp(old->hash, piece->hash, sizeof piece->hash) != 0) {
        changes__put_number(sender->out, CHANGE_DATA);
        changes__put_number(sender->out, piece->offset);
        changes__put_bytes(sender->out, sender->piece, piece->length);
    }
    if (compares) {
        manifest__get_piece(sender->old, old);
    }
    manifest__put_piece(sender->next, piece);
    return check_stream(sender, err);
}

/* Seeking also waits for a write that is in progress, and that may have set the change time long ago. */
static int send_pieces(struct sender *sender, const struct visit *visit, struct manifest_piece *old, struct error *err)
{
    const off_t size = visit->st.st_size;
    for (off_t at = 0; at < size;) {
        at = lseek(visit->fd, at, SEEK_DATA);
        const off_t hole = at >= 0 ? lseek(visit->fd, at, SEEK_HOLE) : -1;
        if (hole < 0) {
            return errno == ENXIO ? STATUS_OK : read_failed(sender, errno, err);
        }
        for (const off_t end = hole < size ? hole : size; at < end;) {
            const off_t boundary = at - at % PIECE_BYTES + PIECE_BYTES;
            struct manifest_piece piece = {.offset = (uint64_t)at,
                                           .length = (uint64_t)((boundary < end ? boundary : end) - at)};
            if (send_piece(sender, visit->fd, &piece, old, err) != STATUS_OK) {
                return (int)err->code;
            }
            at += (off_t)piece.length;
        }
    }
    return STATUS_OK;
}

/* ---- files ---- */

static struct manifest_entry describe_file(const struct sender *sender, const struct visit *visit)
{
    const struct stat *st = &visit->st;
    const bool may_be_mount = visit->fd >= 0 && str_eq(sender->path, "/rootfs/" MACHINE_DISK_NAME);
    const bool settled = unchanged_is_settled(sender->header.baseline, st->st_ctim) &&
                         (!may_be_mount || unchanged_trusts_file(visit->fd));
    struct manifest_entry entry = {.kind = ENTRY_FILE,
                                   .device = st->st_dev,
                                   .inode = st->st_ino,
                                   .changed_ns = (uint64_t)unchanged_time_ns(st->st_ctim),
                                   .size = (uint64_t)st->st_size,
                                   .links = st->st_nlink,
                                   .settled = settled};
    snprintf(entry.name, sizeof entry.name, "%s", visit->name);
    return entry;
}

static bool is_same_inode(const struct manifest_entry *old, const struct manifest_entry *now)
{
    return old != NULL && old->kind == ENTRY_FILE && old->device == now->device && old->inode == now->inode;
}

static bool is_unchanged(const struct manifest_entry *old, const struct manifest_entry *now)
{
    return is_same_inode(old, now) && old->settled && old->changed_ns == now->changed_ns && old->size == now->size &&
           old->links == now->links;
}

/* Writing into a file of the copy also changes its other names. Those are replaced if the inode has changed, but may
 * be skipped if they are settled and this name now belongs to another inode. */
static bool can_patch(const struct manifest_entry *old, const struct manifest_entry *now)
{
    return old != NULL && old->kind == ENTRY_FILE && old->has_pieces &&
           (old->links == 1 || !old->settled || is_same_inode(old, now));
}

static int send_regular(struct sender *sender, struct visit *visit, struct manifest_entry *entry, struct error *err)
{
    static const struct manifest_piece none;
    struct manifest_piece old = none;
    struct file_metadata metadata;
    if (!metadata__read((struct file_reference){visit->fd, NULL}, &visit->st, true, &sender->scratch, &metadata)) {
        return vanish_or_fail(sender, visit, errno, err);
    }
    const bool patches = can_patch(visit->old, entry);
    if (patches) {
        manifest__get_piece(sender->old, &old);
    } else {
        remove_old(sender, visit->old);
    }
    entry->has_pieces = true;
    manifest__put_entry(sender->next, entry);
    put_change(sender, CHANGE_OPEN, visit->name);
    changes__put_number(sender->out, !patches);
    const bool is_hole = sender->without_disk && str_eq(sender->path, "/rootfs/" MACHINE_DISK_NAME);
    if (!is_hole && send_pieces(sender, visit, &old, err) != STATUS_OK) {
        return (int)err->code;
    }
    drop_pieces(sender, &old, UINT64_MAX, &none);
    changes__put_number(sender->out, CHANGE_CLOSE);
    changes__put_number(sender->out, entry->size);
    metadata__put(sender->out, &metadata);
    return STATUS_OK;
}

static int send_special(struct sender *sender, struct visit *visit, const struct manifest_entry *entry,
                        struct error *err)
{
    char *target = (char *)sender->piece;
    struct file_metadata metadata;
    const ssize_t length = S_ISLNK(visit->st.st_mode) ? readlinkat(visit->parent, visit->name, target, PATH_MAX) : 0;
    if (length < 0 || fchdir(visit->parent) < 0 ||
        !metadata__read((struct file_reference){-1, visit->name}, &visit->st, true, &sender->scratch, &metadata)) {
        return vanish_or_fail(sender, visit, errno == EINVAL ? ENOENT : errno, err); /* no longer a link */
    }
    remove_old(sender, visit->old);
    manifest__put_entry(sender->next, entry);
    put_change(sender, CHANGE_SPECIAL, visit->name);
    changes__put_number(sender->out, visit->st.st_rdev);
    changes__put_bytes(sender->out, target, (size_t)length);
    metadata__put(sender->out, &metadata);
    return STATUS_OK;
}

static void send_link(const struct sender *sender, const struct visit *visit, const struct manifest_entry *entry,
                      const struct first_name *first)
{
    remove_old(sender, visit->old);
    manifest__put_entry(sender->next, entry);
    put_change(sender, CHANGE_LINK, visit->name);
    changes__put_number(sender->out, helper__is_device_node(visit->st.st_mode, visit->st.st_rdev));
    changes__put_text(sender->out, first->path);
}

static void keep_file(const struct sender *sender, const struct manifest_entry *old)
{
    struct manifest_piece piece;
    manifest__put_entry(sender->next, old);
    for (manifest__get_piece(sender->old, &piece); piece.length != 0; manifest__get_piece(sender->old, &piece)) {
        manifest__put_piece(sender->next, &piece);
    }
}

static int open_file(const struct sender *sender, struct visit *visit, struct error *err)
{
    visit->fd = changes__open_listed(visit->parent, visit->name, 0, sender->last, &visit->st);
    return visit->fd >= 0 ? STATUS_OK : vanish_or_fail(sender, visit, errno, err);
}

static struct first_name *find_first_name(const struct sender *sender, const struct manifest_entry *entry)
{
    const struct file_version key = {entry->device, entry->inode, entry->changed_ns};
    struct first_name *found = NULL;
    if (entry->links > 1) {
        HASH_FIND_BYHASHVALUE(hh, sender->first_names, &key, sizeof key, (unsigned)key.inode, found);
    }
    return found;
}

static void add_first_name(struct sender *sender, const struct manifest_entry *entry, bool sent)
{
    struct first_name *first = arena_alloc(&sender->names, sizeof *first);
    *first = (struct first_name){.key = {entry->device, entry->inode, entry->changed_ns},
                                 .path = arena_strdup(&sender->names, sender->path),
                                 .sent = sent};
    HASH_ADD_BYHASHVALUE(hh, sender->first_names, key, sizeof first->key, (unsigned)entry->inode, first);
}

static int visit_file(struct sender *sender, struct visit *visit, struct error *err)
{
    struct manifest_entry entry = describe_file(sender, visit);
    const bool unchanged = sender->copied.taken_ns != 0 && is_unchanged(visit->old, &entry);
    int status = STATUS_OK;
    if (!unchanged && S_ISREG(visit->st.st_mode)) {
        status = open_file(sender, visit, err);
        if (status != STATUS_OK || visit->vanished) {
            return status;
        }
        entry = describe_file(sender, visit);
    }
    const struct first_name *first = find_first_name(sender, &entry);
    const bool sends = !unchanged || (first != NULL && first->sent);
    if (!sends) {
        keep_file(sender, visit->old);
    } else if (first != NULL) {
        send_link(sender, visit, &entry, first);
    } else {
        status = visit->fd >= 0 ? send_regular(sender, visit, &entry, err) : send_special(sender, visit, &entry, err);
    }
    if (status != STATUS_OK || visit->vanished) {
        return status;
    }
    manifest__put_piece(sender->next, &(const struct manifest_piece){0});
    if (first == NULL && entry.links > 1) {
        add_first_name(sender, &entry, sends);
    }
    return STATUS_OK;
}

/* ---- directories ---- */

static int send_directory(struct sender *sender, int fd, FILE *old, struct error *err);

/* The metadata of directories is sent in every pass, because changes below them alter their times in the copy. */
static int visit_directory(struct sender *sender, struct visit *visit, struct error *err)
{
    struct manifest_entry entry = {.kind = ENTRY_DIRECTORY};
    struct file_metadata metadata;
    bool read_only = false;
    const int status = open_file(sender, visit, err);
    if (status != STATUS_OK || visit->vanished) {
        return status;
    }
    if (helper__is_subvolume(visit->fd, visit->st.st_ino, &read_only)) {
        entry.kind = ENTRY_SUBVOLUME;
    }
    const bool exists = visit->old != NULL && visit->old->kind == entry.kind;
    if (!exists) {
        remove_old(sender, visit->old);
    }
    snprintf(entry.name, sizeof entry.name, "%s", visit->name);
    manifest__put_entry(sender->next, &entry);
    put_change(sender, CHANGE_ENTER, visit->name);
    changes__put_number(sender->out, entry.kind == ENTRY_SUBVOLUME);
    /* The instance waits for the last pass, which therefore asks the broker only about directories that may have
     * changed since the previous pass. A rename alters no change times below the directory. */
    const bool was_below_change = sender->is_below_change;
    sender->is_below_change = was_below_change || !unchanged_is_settled(sender->copied, visit->st.st_ctim);
    const bool with_hidden = !sender->last || !exists || sender->is_below_change;
    if (send_directory(sender, visit->fd, exists ? sender->old : NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    sender->is_below_change = was_below_change;
    if (!metadata__read((struct file_reference){visit->fd, NULL}, &visit->st, with_hidden, &sender->scratch,
                        &metadata) &&
        (!sender->in_use || !helper__has_vanished(errno))) {
        return read_failed(sender, errno, err);
    }
    metadata.keeps_hidden = !with_hidden && sender->in.broker != BROKER_NONE;
    changes__put_number(sender->out, CHANGE_LEAVE);
    metadata__put(sender->out, &metadata);
    changes__put_number(sender->out, read_only && sender->last);
    return STATUS_OK;
}

static int visit_name(struct sender *sender, struct visit *visit, struct error *err)
{
    const size_t length = strlen(sender->path);
    if (changes__extend_path(sender->path, visit->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    if (fstatat(visit->parent, visit->name, &visit->st, AT_SYMLINK_NOFOLLOW) < 0) {
        status = vanish_or_fail(sender, visit, errno, err);
    } else {
        status = S_ISDIR(visit->st.st_mode) ? visit_directory(sender, visit, err) : visit_file(sender, visit, err);
    }
    if (visit->vanished) {
        remove_old(sender, visit->old);
    }
    if (visit->fd >= 0) {
        close(visit->fd);
    }
    arena_clear(&sender->scratch);
    sender->path[length] = '\0';
    if (status != STATUS_OK) {
        return status;
    }
    return check_stream(sender, err);
}

/* Merges the directory's names with the entries that `old` has next. NULL means that the copy's directory is empty. */
static int send_directory(struct sender *sender, int fd, FILE *old, struct error *err)
{
    struct directory_names listing;
    struct arena arena;
    struct manifest_entry entry;
    arena_init(&arena);
    int status =
        changes__list(fd, sender->path, sender->scope, &arena, &listing) ? STATUS_OK : read_failed(sender, errno, err);
    manifest__get_entry(old, &entry);
    for (size_t i = 0; status == STATUS_OK && (i < listing.count || entry.kind != ENTRY_NONE);) {
        const int order = i == listing.count ? -1 : entry.kind == ENTRY_NONE ? 1 : strcmp(entry.name, listing.names[i]);
        if (order < 0) {
            remove_old(sender, &entry);
        } else {
            struct visit visit = {.parent = fd, .name = listing.names[i], .fd = -1, .old = order == 0 ? &entry : NULL};
            status = visit_name(sender, &visit, err);
            i++;
        }
        if (order <= 0) {
            manifest__get_entry(old, &entry);
        }
    }
    manifest__put_entry(sender->next, &(const struct manifest_entry){.kind = ENTRY_NONE});
    arena_clear(&arena);
    return status;
}

/* ---- the command ---- */

static int send_confined(void *ud, struct confined_result *result, struct error *err)
{
    struct sender *sender = ud;
    if (helper__enter_root(&sender->in, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int top = open("/", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    struct stat st;
    struct file_metadata metadata;
    if (top < 0 || fstat(top, &st) < 0 ||
        !metadata__read((struct file_reference){top, NULL}, &st, false, &sender->names, &metadata)) {
        return read_failed(sender, errno, err);
    }
    if (sender->next != NULL) {
        changes__put_bytes(sender->next, &sender->header,
                           sender->header.baseline.epoch != 0 ? sizeof sender->header : HASH_KEY_BYTES);
    }
    const int status = send_directory(sender, top, sender->old, err);
    close(top);
    if (status != STATUS_OK) {
        return status;
    }
    if (sender->old != NULL && (feof(sender->old) || ferror(sender->old) || getc(sender->old) != EOF)) {
        return error_set(err, STATUS_DATA_LOSS, "The manifest of the volume's copy is damaged");
    }
    if (sender->next != NULL) {
        (void)fflush(sender->next); /* a failure stays in sender->out */
    }
    changes__put_number(sender->out, CHANGE_END);
    if (sender->scope != COPY_MAPPED) {
        metadata__put(sender->out, &metadata);
    }
    (void)fflush(sender->out);
    return check_stream(sender, err);
}

/* The manifest is written only between changes. */
static ssize_t embed_manifest(void *ud, const char *data, size_t size)
{
    covey_assert(size <= PIECE_BYTES); /* the size of the FILE's buffer */
    changes__put_number(ud, CHANGE_MANIFEST);
    changes__put_bytes(ud, data, size);
    return (ssize_t)size;
}

/* The manifest takes the place of the changes, which are discarded. No file counts as settled, because the manifest is
 * compared with another volume. */
static int write_only_manifest(struct sender *sender, struct error *err)
{
    sender->next = sender->out;
    sender->out = fopen("/dev/null", "we");
    return sender->out != NULL ? STATUS_OK : error_errno(err, errno, "Failed to open /dev/null");
}

/* A header of another size is from an earlier version, and only its key counts. */
static bool read_header(struct sender *sender, struct unchanged_baseline now)
{
    struct manifest_header old = {0};
    size_t size = 0;
    if (!changes__get_bytes(sender->old, &old, sizeof old, &size) || size < HASH_KEY_BYTES) {
        return false;
    }
    memcpy(sender->header.key, old.key, sizeof old.key);
    if (size == sizeof old && unchanged_continues(old.baseline, now)) {
        sender->copied = old.baseline;
    }
    return true;
}

static int open_manifests(struct sender *sender, const json_t *in, struct error *err)
{
    const char *old = helper__text(in, "manifest");
    const struct unchanged_baseline baseline = unchanged_baseline_of_volume(helper__text(in, "volume"));
    uint8_t *key = sender->header.key;
    if (*old != '\0' && (sender->old = fopen(old, "re")) == NULL) {
        return error_errno(err, errno, "Failed to open the manifest");
    }
    if (sender->old != NULL ? !read_header(sender, baseline) : getrandom(key, HASH_KEY_BYTES, 0) != HASH_KEY_BYTES) {
        return error_set(err, STATUS_DATA_LOSS, "The manifest of the volume's copy has no key");
    }
    sender->hasher = EVP_CIPHER_CTX_new();
    if (sender->hasher == NULL || EVP_EncryptInit_ex(sender->hasher, EVP_aes_128_gcm(), NULL, key, NULL) != 1) {
        return error_set(err, STATUS_INTERNAL, "Failed to set up AES-GCM");
    }
    if (json_is_true(json_object_get(in, "only_manifest"))) {
        return write_only_manifest(sender, err);
    }
    if (sender->last || sender->without_disk) {
        return STATUS_OK;
    }
    sender->next = fopencookie(sender->out, "w", (cookie_io_functions_t){.write = embed_manifest});
    if (sender->next == NULL) {
        core_oom();
    }
    sender->header.baseline = baseline;
    return baseline.taken_ns != 0 ? helper__sync_volume(sender->in.folder, err) : STATUS_OK;
}

/* "volume", "size" (of its ID map), "scope", "manifest" (a file; absent if the copy is empty), "last" (no manifest is
 * needed, and the volume is not in use unless "in_use" is set), "flush" (first write the volume to disk),
 * "without_disk", "only_manifest" (write the volume's manifest instead of changes),
 * "stream" (a pipe to write to). */
int helper__send_changes(const json_t *in, json_t *out, struct error *err)
{
    static struct sender sender; /* the exit releases everything */
    static char buffer[CHANGES_BUFFER_BYTES];
    struct confined_result result = {0};
    sender.last = json_is_true(json_object_get(in, "last"));
    sender.in_use = !sender.last || json_is_true(json_object_get(in, "in_use"));
    sender.scope = (enum copy_scope)helper__number(in, "scope", COPY_MAPPED);
    sender.without_disk = json_is_true(json_object_get(in, "without_disk"));
    sender.out = fopen(helper__text(in, "stream"), "we");
    if (sender.out == NULL || setvbuf(sender.out, buffer, _IOFBF, sizeof buffer) != 0) {
        return error_errno(err, errno, "Failed to open the transfer");
    }
    arena_init(&sender.names);
    arena_init(&sender.scratch);
    if (helper__open_volume(helper__text(in, "volume"), helper__number(in, "size", 0), &sender.in, err) != STATUS_OK ||
        open_manifests(&sender, in, err) != STATUS_OK ||
        (json_is_true(json_object_get(in, "flush")) && helper__sync_volume(sender.in.folder, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (sender.scope != COPY_MAPPED) {
        id_ranges_free(&sender.in.ids);
        sender.in = (struct confined){.uid = -1, .gid = -1, .folder = sender.in.folder};
    }
    sender.in.attributes = true;
    sender.in.broker = json_is_true(json_object_get(in, "only_manifest")) ? BROKER_NONE : BROKER_READ;
    sender.in.scans = sender.old == NULL;
    return helper__confined(&sender.in, send_confined, &sender, &result, err);
}
