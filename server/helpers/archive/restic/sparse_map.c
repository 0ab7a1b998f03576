/* The map at the start of a packed file. See sparse_files.h. */
#include "sparse_files.h"

#include "proto/core/cleanup.h"
#include <string.h>
#include <sys/param.h>

#define MAGIC "covey-sparse "

enum {
    HOLE_BYTES_MIN = 256 << 20, /* restic reads that in about a second */
    HOLES_PER_DATA_MIN = 3,     /* so no file costs more than that second, or four times its data */
    NUMBER_DIGITS = 19,
    FIELD_BYTES = NUMBER_DIGITS + 1,
    PREFIX_BYTES = sizeof MAGIC - 1 + SPARSE_TOKEN_DIGITS + 1,
    FIRST_LINE_BYTES = PREFIX_BYTES + 3 * FIELD_BYTES,
};

static int64_t blocks_of(int64_t bytes)
{
    return bytes / SPARSE_BLOCK_BYTES + (bytes % SPARSE_BLOCK_BYTES > 0);
}

static bool has_large_holes(int64_t bytes, int64_t data_blocks)
{
    const int64_t hole_blocks = blocks_of(bytes) - data_blocks;
    return hole_blocks >= HOLE_BYTES_MIN / SPARSE_BLOCK_BYTES && hole_blocks / HOLES_PER_DATA_MIN >= data_blocks;
}

bool sparse__is_candidate(const struct stat *st)
{
    return S_ISREG(st->st_mode) && has_large_holes(st->st_size, st->st_blocks / (SPARSE_BLOCK_BYTES / S_BLKSIZE));
}

/* A compressed file also has few blocks. */
bool sparse__is_worth_packing(const struct sparse_map *map)
{
    return has_large_holes(map->bytes, map->data_blocks);
}

static int64_t end_of(const struct sparse_map *map)
{
    return map->count > 0 ? map->extents[map->count - 1].first + map->extents[map->count - 1].blocks : 0;
}

/* `first` is not below the end of the map. */
static void append_extent(struct sparse_map *map, int64_t first, int64_t blocks)
{
    if (map->count > 0 && first == end_of(map)) {
        map->extents[map->count - 1].blocks += blocks;
    } else {
        if ((map->count & (map->count - 1)) == 0) {
            map->extents = xrealloc(map->extents, MAX(1, 2 * map->count) * sizeof *map->extents);
        }
        map->extents[map->count++] = (struct sparse_extent){first, blocks, map->data_blocks};
    }
    map->data_blocks += blocks;
}

bool sparse_map__find(int fd, int64_t bytes, struct sparse_map *out)
{
    *out = (struct sparse_map){.bytes = bytes};
    while (end_of(out) < blocks_of(bytes)) {
        const off_t data = lseek(fd, end_of(out) * SPARSE_BLOCK_BYTES, SEEK_DATA);
        const off_t hole = data >= 0 && data < bytes ? lseek(fd, data, SEEK_HOLE) : -1;
        if (hole < 0) {
            return data >= bytes || errno == ENXIO;
        }
        const int64_t first = data / SPARSE_BLOCK_BYTES; /* a file in use may have a hole there by now */
        append_extent(out, first, MAX(1, blocks_of(MIN(hole, bytes)) - first));
    }
    return true;
}

static int64_t head_blocks(int64_t extents)
{
    return blocks_of(FIRST_LINE_BYTES + extents * 2 * FIELD_BYTES);
}

void sparse_map__format(const struct sparse_map *map, const char *token, struct buf *out)
{
    const int64_t blocks = head_blocks((int64_t)map->count);
    buf_printf(out, MAGIC "%s %*lld %*zu %*lld\n", token, NUMBER_DIGITS, (long long)map->bytes, NUMBER_DIGITS,
               map->count, NUMBER_DIGITS, (long long)blocks);
    for (size_t i = 0; i < map->count; i++) {
        buf_printf(out, "%*lld %*lld\n", NUMBER_DIGITS, (long long)map->extents[i].first, NUMBER_DIGITS,
                   (long long)map->extents[i].blocks);
    }
    while (out->len % SPARSE_BLOCK_BYTES != 0) {
        buf_puts(out, "\n");
    }
}

/* Returns the number with this position after the token, or -1. */
static int64_t read_number(const struct buf *head, size_t position)
{
    char text[FIELD_BYTES] = "";
    int64_t number = 0;
    memcpy(text, head->data + PREFIX_BYTES + position * FIELD_BYTES, NUMBER_DIGITS);
    return parse_i64(text + strspn(text, " "), 0, INT64_MAX, &number) == 0 ? number : -1;
}

static bool read_block(FILE *in, struct buf *head)
{
    char block[SPARSE_BLOCK_BYTES];
    const size_t length = fread(block, 1, sizeof block, in);
    buf_add(head, block, length);
    return length == sizeof block;
}

enum sparse_form sparse_map__read(FILE *in, const char *token, struct buf *head, struct sparse_map *out)
{
    AUTO(free_memory) char *prefix = xasprintf(MAGIC "%s ", token);
    *out = (struct sparse_map){0};
    if (!read_block(in, head) || strlen(prefix) != PREFIX_BYTES || memcmp(head->data, prefix, PREFIX_BYTES) != 0) {
        return ferror(in) ? SPARSE_DAMAGED : SPARSE_PLAIN;
    }
    out->bytes = read_number(head, 0);
    const int64_t count = read_number(head, 1), file_blocks = blocks_of(out->bytes);
    if (out->bytes < 0 || count < 0 || count > file_blocks || read_number(head, 2) != head_blocks(count)) {
        return SPARSE_DAMAGED;
    }
    for (int64_t i = 1; i < head_blocks(count); i++) {
        if (!read_block(in, head)) {
            return SPARSE_DAMAGED;
        }
    }
    for (size_t i = 0; i < (size_t)count; i++) {
        const int64_t first = read_number(head, 3 + 2 * i), blocks = read_number(head, 4 + 2 * i);
        if (first < end_of(out) || blocks < 1 || blocks > file_blocks - first) {
            return SPARSE_DAMAGED;
        }
        append_extent(out, first, blocks);
    }
    return head_blocks(count) + out->data_blocks < file_blocks ? SPARSE_PACKED : SPARSE_DAMAGED;
}

void sparse_map__free(struct sparse_map *map)
{
    free(map->extents);
    *map = (struct sparse_map){0};
}
