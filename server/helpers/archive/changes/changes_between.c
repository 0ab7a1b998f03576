/* `send-difference`: writes the stream of changes (changes.h) that turns a mirror of one snapshot into a mirror of a
 * later one. It reads only the data that the two do not share. Runs in a confined child. */
#include "origins.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/archive/entries.h"
#include "server/helpers/common/confine.h"
#include "tree_compare.h"
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>
#include <zstd.h>

/* This level takes less CPU time than sending the bytes that it saves, and passes quickly over random data. */
enum { COMPRESSION_LEVEL = -3 };

struct difference {
    struct confined in;
    struct origins origins;
    FILE *out;
    struct tree_comparison comparison;
    ZSTD_CCtx *compressor;
    uint8_t piece[PIECE_BYTES], frame[ZSTD_COMPRESSBOUND(PIECE_BYTES)];
};

static FILE *stream_of(const struct tree_comparison *in)
{
    return ((const struct difference *)in->ud)->out;
}

static int check_stream(const struct tree_comparison *in, struct error *err)
{
    return ferror(stream_of(in)) ? error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted") : STATUS_OK;
}

static FILE *put_change(const struct tree_comparison *in, enum change change, const struct tree_node *node)
{
    changes__put_number(stream_of(in), change);
    changes__put_text(stream_of(in), node->name);
    return stream_of(in);
}

static int send_enter(struct tree_comparison *in, struct tree_node *directory, struct error *err)
{
    changes__put_number(put_change(in, CHANGE_ENTER, directory), false);
    return check_stream(in, err);
}

static int send_leave(struct tree_comparison *in, const struct tree_node *directory, struct error *err)
{
    changes__put_number(stream_of(in), CHANGE_LEAVE);
    metadata__put(stream_of(in), &directory->metadata);
    changes__put_number(stream_of(in), false);
    return check_stream(in, err);
}

static int send_removal(struct tree_comparison *in, const struct tree_node *node, struct error *err)
{
    put_change(in, CHANGE_REMOVE, node);
    return check_stream(in, err);
}

static off_t smaller(off_t a, off_t b)
{
    return a < b ? a : b;
}

static void send_hole(FILE *out, off_t at, off_t end)
{
    for (; at < end; at += PIECE_BYTES) {
        changes__put_number(out, CHANGE_HOLE);
        changes__put_number(out, (uint64_t)at);
        changes__put_number(out, (uint64_t)smaller(end - at, PIECE_BYTES));
    }
}

static void send_piece(struct difference *difference, off_t at, size_t length)
{
    const size_t size = ZSTD_compressCCtx(difference->compressor, difference->frame, sizeof difference->frame,
                                          difference->piece, length, COMPRESSION_LEVEL);
    const bool is_smaller = !ZSTD_isError(size) && size < length;
    changes__put_number(difference->out, is_smaller ? CHANGE_COMPRESSED : CHANGE_DATA);
    changes__put_number(difference->out, (uint64_t)at);
    changes__put_bytes(difference->out, is_smaller ? difference->frame : difference->piece, is_smaller ? size : length);
}

static int send_data(struct tree_comparison *in, int fd, off_t at, off_t end, struct error *err)
{
    struct difference *difference = in->ud;
    while (at < end) {
        const ssize_t length = pread(fd, difference->piece, (size_t)smaller(end - at, PIECE_BYTES), at);
        if (length <= 0) {
            return changes__read_failed(in->path, length < 0 ? errno : ESTALE, err);
        }
        send_piece(difference, at, (size_t)length);
        if (check_stream(in, err) != STATUS_OK) {
            return (int)err->code;
        }
        at += length;
    }
    return STATUS_OK;
}

struct sent_file {
    int fd;
    off_t size;
    off_t former_size; /* the copy has nothing but zeros beyond it */
    off_t data, hole;  /* the stretch of data that was found last */
};

/* The search for a hole passes every extent before it, so it must not be repeated for each range. */
static bool find_data(struct sent_file *file, off_t at)
{
    if (at < file->hole) {
        return true;
    }
    file->data = lseek(file->fd, at, SEEK_DATA);
    if (file->data < 0 && errno == ENXIO) {
        file->data = file->hole = file->size;
        return true;
    }
    file->hole = file->data >= 0 ? lseek(file->fd, file->data, SEEK_HOLE) : -1;
    return file->hole >= 0;
}

static int send_range(struct tree_comparison *in, struct sent_file *file, struct differing_range range,
                      struct error *err)
{
    const off_t end = (off_t)(range.offset + range.length);
    for (off_t at = (off_t)range.offset; at < end;) {
        if (!find_data(file, at)) {
            return changes__read_failed(in->path, errno, err);
        }
        const off_t data = file->data > at ? smaller(file->data, end) : at;
        send_hole(stream_of(in), at, smaller(data, file->former_size));
        at = smaller(file->hole, end);
        if (send_data(in, file->fd, data, at, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static void send_clone(FILE *out, const struct origin *origin)
{
    changes__put_number(out, CHANGE_CLONE);
    changes__put_text(out, origin->path);
    changes__put_number(out, (uint64_t)origin->size);
}

static int send_ranges(struct tree_comparison *in, const struct tree_node *node, const struct extent_diff *diff,
                       off_t former_size, struct error *err)
{
    struct sent_file file = {.fd = node->after, .size = node->st.st_size, .former_size = former_size};
    if (former_size < 0) {
        return changes__read_failed(in->path, errno, err);
    }
    for (size_t i = 0; i < diff->count; i++) {
        if (send_range(in, &file, diff->ranges[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int send_content(struct tree_comparison *in, const struct tree_node *node, const struct extent_diff *diff,
                        struct error *err)
{
    struct difference *difference = in->ud;
    const struct extent_diff whole = {&(struct differing_range){0, (uint64_t)node->st.st_size}, 1};
    struct origin origin = {0};
    if (!origins__find(&difference->origins, in, node, diff, &origin)) {
        return diff != NULL ? send_ranges(in, node, diff, lseek(node->before, 0, SEEK_END), err)
                            : send_ranges(in, node, &whole, 0, err);
    }
    send_clone(difference->out, &origin);
    const int status = send_ranges(in, node, &origin.diff, origin.size, err);
    extent_diff_free(&origin.diff);
    return status;
}

static int send_regular(struct tree_comparison *in, const struct tree_node *node, const struct extent_diff *diff,
                        struct error *err)
{
    FILE *out = put_change(in, CHANGE_OPEN, node);
    changes__put_number(out, diff == NULL);
    if (send_content(in, node, diff, err) != STATUS_OK) {
        return (int)err->code;
    }
    changes__put_number(out, CHANGE_CLOSE);
    changes__put_number(out, (uint64_t)node->st.st_size);
    metadata__put(out, &node->metadata);
    return check_stream(in, err);
}

static int send_special(struct tree_comparison *in, const struct tree_node *node, const char *target, struct error *err)
{
    FILE *out = put_change(in, CHANGE_SPECIAL, node);
    changes__put_number(out, node->st.st_rdev);
    changes__put_text(out, target);
    metadata__put(out, &node->metadata);
    return check_stream(in, err);
}

static int send_link(struct tree_comparison *in, const struct tree_node *node, const char *first_path,
                     struct error *err)
{
    FILE *out = put_change(in, CHANGE_LINK, node);
    changes__put_number(out, helper__is_device_node(node->st.st_mode, node->st.st_rdev));
    changes__put_text(out, first_path);
    return check_stream(in, err);
}

static int send_confined(void *ud, struct confined_result *result, struct error *err)
{
    struct difference *difference = ud;
    struct tree_node top;
    if (helper__enter_root(&difference->in, err) != STATUS_OK ||
        tree_compare(&difference->comparison, difference->origins.earlier, difference->in.folder, &top, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    changes__put_number(difference->out, CHANGE_END);
    metadata__put(difference->out, &top.metadata);
    (void)fflush(difference->out); /* a failure stays in the FILE */
    return check_stream(&difference->comparison, err);
}

/* "volume" and "earlier" (the two snapshots), "stream" (a pipe to write to). The scope is COPY_MIRROR. */
int helper__send_difference(const json_t *in, json_t *out, struct error *err)
{
    static const struct tree_steps steps = {send_enter,   send_leave,   send_removal,
                                            send_regular, send_special, send_link};
    static struct difference difference; /* the exit releases everything */
    static char buffer[CHANGES_BUFFER_BYTES];
    const int flags = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_NOATIME | O_CLOEXEC;
    difference.out = fopen(helper__text(in, "stream"), "we");
    if (difference.out == NULL || setvbuf(difference.out, buffer, _IOFBF, sizeof buffer) != 0) {
        return error_errno(err, errno, "Failed to open the transfer");
    }
    difference.in =
        (struct confined){.uid = -1, .gid = -1, .folder = open(helper__text(in, "volume"), flags), .attributes = true};
    if (difference.in.folder < 0 || (difference.origins.earlier = open(helper__text(in, "earlier"), flags)) < 0) {
        return error_errno(err, errno, "Failed to open the snapshot");
    }
    difference.compressor = ZSTD_createCCtx();
    if (difference.compressor == NULL) {
        core_oom();
    }
    difference.comparison.steps = &steps;
    difference.comparison.ud = &difference;
    difference.comparison.scope = COPY_MIRROR;
    return helper__confined(&difference.in, send_confined, &difference, &(struct confined_result){0}, err);
}
