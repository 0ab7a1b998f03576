/* Turns packed files back into sparse ones. See sparse_files.h. */
#include "sparse_files.h"

#include "proto/core/cleanup.h"
#include "segments.h"
#include "server/helpers/archive/archive_io.h"
#include <fcntl.h>
#include <fts.h>
#include <linux/fs.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/param.h>
#include <sys/xattr.h>

enum {
    PIECE_BYTES = 256 << 10, /* the unit in which data is moved and shared */
    CLONES_MAX = 500,        /* each takes a descriptor; further files share no data */
    CAPABILITY_BYTES_MAX = 64,
    OPEN_FLAGS = O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC,
};

#define CAPABILITY "security.capability"

static FTS *open_walk(void)
{
    char *const top[] = {"rootfs", NULL};
    return fts_open(top, FTS_PHYSICAL | FTS_NOCHDIR, NULL);
}

/* ---- clones ---- */

/* Returns -1 if the file system cannot clone. */
static int clone_file(const char *path)
{
    AUTO(free_memory) char *directory = xasprintf("%.*s", (int)(strrchr(path, '/') - path), path);
    AUTO(close_descriptor) int original = open(path, O_RDONLY | OPEN_FLAGS);
    const int clone = original >= 0 ? open(directory, O_TMPFILE | O_RDWR | O_CLOEXEC, 0600) : -1;
    if (clone >= 0 && ioctl(clone, FICLONE, original) < 0) {
        close(clone);
        return -1;
    }
    return clone;
}

json_t *sparse__keep_clones(void)
{
    json_t *clones = json_object();
    FTS *walk = open_walk();
    if (walk == NULL) {
        return clones;
    }
    for (const FTSENT *file = NULL; json_object_size(clones) < CLONES_MAX && (file = fts_read(walk)) != NULL;) {
        const bool is_wanted = file->fts_info == FTS_F && file->fts_level > 0 && sparse__is_candidate(file->fts_statp);
        const int clone = is_wanted ? clone_file(file->fts_path) : -1;
        if (clone >= 0) {
            json_object_set_new_nocheck(clones, file->fts_path, json_integer(clone));
        }
    }
    fts_close(walk);
    return clones;
}

static void close_clones(json_t *clones)
{
    for (void *at = json_object_iter(clones); at != NULL; at = json_object_iter_next(clones, at)) {
        close((int)json_integer_value(json_object_iter_value(at)));
    }
    json_decref(clones);
}

/* ---- one file, in place; these functions return false and set errno after a failure ---- */

struct unpacking {
    int fd, clone; /* the latter may be -1 */
    int64_t head_bytes;
    struct sparse_map map;
};

static bool clear(const struct unpacking *in, int64_t offset, size_t length)
{
    errno = segment_view__clear(in->fd, offset, length);
    return errno == 0;
}

static bool share_piece(const struct unpacking *in, const char *data, size_t length, int64_t offset)
{
    static char former[PIECE_BYTES];
    const struct file_clone_range range = {in->clone, (uint64_t)offset, length, (uint64_t)offset};
    return in->clone >= 0 && pread(in->clone, former, length, offset) == (ssize_t)length &&
           memcmp(data, former, length) == 0 && ioctl(in->fd, FICLONERANGE, &range) == 0;
}

/* The place that the piece leaves becomes a hole, so the file needs no further space. */
static bool move_piece(const struct unpacking *in, int64_t from, int64_t to, size_t length)
{
    static char data[PIECE_BYTES];
    errno = EIO; /* of a short read */
    if (pread(in->fd, data, length, from) != (ssize_t)length || !clear(in, from, length)) {
        return false;
    }
    length = MIN(length, (size_t)(in->map.bytes - to));
    return segments__are_zeros(data, length) || share_piece(in, data, length, to) ||
           (lseek(in->fd, to, SEEK_SET) == to && helper__write_all(in->fd, data, length) == 0);
}

static int64_t packed_offset(const struct unpacking *in, const struct sparse_extent *extent)
{
    return in->head_bytes + extent->preceding * SPARSE_BLOCK_BYTES;
}

static bool moves_down(const struct unpacking *in, const struct sparse_extent *extent)
{
    return extent->first * SPARSE_BLOCK_BYTES < packed_offset(in, extent);
}

static bool move_extent(const struct unpacking *in, const struct sparse_extent *extent)
{
    const int64_t bytes = extent->blocks * SPARSE_BLOCK_BYTES, pieces = howmany(bytes, PIECE_BYTES);
    for (int64_t i = 0; i < pieces; i++) {
        const int64_t at = (moves_down(in, extent) ? i : pieces - 1 - i) * PIECE_BYTES;
        if (!move_piece(in, packed_offset(in, extent) + at, extent->first * SPARSE_BLOCK_BYTES + at,
                        (size_t)MIN(PIECE_BYTES, bytes - at))) {
            return false;
        }
    }
    return true;
}

/* As in memmove(), the order keeps a piece from overwriting one that has not moved yet. The first extents may move
 * down, to where the map was, and all later ones move up. */
static bool move_extents(const struct unpacking *in)
{
    size_t down = 0;
    bool moved = clear(in, 0, (size_t)in->head_bytes) && ftruncate(in->fd, in->map.bytes) == 0;
    for (; moved && down < in->map.count && moves_down(in, &in->map.extents[down]); down++) {
        moved = move_extent(in, &in->map.extents[down]);
    }
    for (size_t i = in->map.count; moved && i-- > down;) {
        moved = move_extent(in, &in->map.extents[i]);
    }
    return moved;
}

/* A write changes the time, and may remove the file's privileges. */
static bool unpack_content(const struct unpacking *in, const struct stat *st)
{
    char capability[CAPABILITY_BYTES_MAX];
    const ssize_t length = fgetxattr(in->fd, CAPABILITY, capability, sizeof capability);
    return move_extents(in) && ((st->st_mode & (S_ISUID | S_ISGID)) == 0 || fchmod(in->fd, st->st_mode) == 0) &&
           (length <= 0 || fsetxattr(in->fd, CAPABILITY, capability, (size_t)length, 0) == 0) &&
           futimens(in->fd, (struct timespec[]){st->st_atim, st->st_mtim}) == 0;
}

/* ---- a volume ---- */

static enum sparse_form read_head(const char *path, const char *token, struct unpacking *out)
{
    AUTO(buf_free) struct buf head = {0};
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return SPARSE_DAMAGED;
    }
    const enum sparse_form form = sparse_map__read(file, token, &head, &out->map);
    (void)fclose(file); /* it was only read */
    out->head_bytes = (int64_t)head.len;
    return form;
}

/* Keeps the times of the directory. */
static bool rename_file(const char *from, const char *to)
{
    AUTO(free_memory) char *directory = xasprintf("%.*s", (int)(strrchr(to, '/') - to), to);
    struct stat st;
    return stat(directory, &st) == 0 && rename(from, to) == 0 &&
           utimensat(AT_FDCWD, directory, (struct timespec[]){st.st_atim, st.st_mtim}, 0) == 0;
}

struct packed_volume {
    const char *token;
    const json_t *clones;
    json_t *unpacked; /* as keys: the devices and inodes of the files, whose other names only need a rename */
};

static int unpack_failed(const FTSENT *file, struct error *err)
{
    return error_errno(err, errno, "Failed to restore the sparse file \"%.200s\"", file->fts_path);
}

static int unpack_file(const FTSENT *file, const struct packed_volume *volume, struct error *err)
{
    const struct stat *st = file->fts_statp;
    AUTO(free_memory) char *path = xasprintf("%.*s", (int)(file->fts_pathlen - strlen(SPARSE_SUFFIX)), file->fts_path);
    AUTO(free_memory) char *inode = xasprintf("%ju:%ju", (uintmax_t)st->st_dev, (uintmax_t)st->st_ino);
    if (json_object_get(volume->unpacked, inode) != NULL) {
        return rename_file(file->fts_path, path) ? STATUS_OK : unpack_failed(file, err);
    }
    struct unpacking in = {.fd = -1, .clone = (int)helper__number(volume->clones, path, -1)};
    const enum sparse_form form = read_head(file->fts_path, volume->token, &in);
    int status = STATUS_OK;
    if (form == SPARSE_PACKED && st->st_size == in.head_bytes + in.map.data_blocks * SPARSE_BLOCK_BYTES) {
        in.fd = open(file->fts_path, O_RDWR | OPEN_FLAGS);
        if (in.fd < 0 || !unpack_content(&in, st) || !rename_file(file->fts_path, path)) {
            status = unpack_failed(file, err);
        }
        json_object_set_new(volume->unpacked, inode, json_true());
    } else if (form != SPARSE_PLAIN) {
        status = error_set(err, STATUS_DATA_LOSS, "The restored file \"%.200s\" is damaged", file->fts_path);
    }
    close_descriptor(&in.fd);
    sparse_map__free(&in.map);
    return status;
}

/* An instance's own file with that suffix lacks the token. Nothing else uses the volume. */
static int unpack_files(FTS *walk, const struct packed_volume *volume, struct error *err)
{
    for (const FTSENT *file = NULL; (file = fts_read(walk)) != NULL;) {
        if (file->fts_info == FTS_DNR || file->fts_info == FTS_ERR || file->fts_info == FTS_NS) {
            return error_errno(err, file->fts_errno, "Failed to list \"%.200s\"", file->fts_path);
        }
        const bool may_be_packed = file->fts_info == FTS_F && file->fts_namelen > strlen(SPARSE_SUFFIX) &&
                                   str_eq(strrchr(file->fts_name, '.'), SPARSE_SUFFIX);
        if (may_be_packed && unpack_file(file, volume, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return errno == 0 ? STATUS_OK : error_errno(err, errno, "Failed to list the volume"); /* fts_read() clears it */
}

int sparse__unpack_volume(const char *token, json_t *clones, struct error *err)
{
    const struct packed_volume volume = {token, clones, json_object()};
    FTS *walk = open_walk();
    const int status =
        walk != NULL ? unpack_files(walk, &volume, err) : error_errno(err, errno, "Failed to list the volume");
    if (walk != NULL) {
        fts_close(walk);
    }
    close_clones(clones);
    json_decref(volume.unpacked);
    return status;
}

/* ---- a stream ---- */

/* Without `in`, the bytes are zeros. Returns false after a failure, and if `in` ends early. */
static bool copy_bytes(FILE *in, int out, int64_t bytes)
{
    static char data[PIECE_BYTES];
    static const char zeros[PIECE_BYTES];
    for (int64_t left = bytes; left > 0; left -= PIECE_BYTES) {
        const size_t wanted = (size_t)MIN(left, PIECE_BYTES), length = in != NULL ? fread(data, 1, wanted, in) : wanted;
        if (helper__write_all(out, in != NULL ? data : zeros, length) < 0 || length < wanted) {
            return false;
        }
    }
    return true;
}

bool sparse__unpack_stream(const char *token, FILE *in, int out)
{
    AUTO(buf_free) struct buf head = {0};
    AUTO(sparse_map__free) struct sparse_map map = {0};
    const enum sparse_form form = sparse_map__read(in, token, &head, &map);
    int64_t done = 0;
    for (size_t i = 0; i < map.count && form == SPARSE_PACKED; i++) {
        const int64_t start = map.extents[i].first * SPARSE_BLOCK_BYTES;
        const int64_t bytes = MIN(map.extents[i].blocks * SPARSE_BLOCK_BYTES, map.bytes - start);
        if (!copy_bytes(NULL, out, start - done) || !copy_bytes(in, out, bytes)) {
            return false;
        }
        done = start + bytes;
    }
    while (form == SPARSE_PACKED && getc(in) != EOF) { /* the rest of the last block */
    }
    return form == SPARSE_PACKED && copy_bytes(NULL, out, map.bytes - done);
}
