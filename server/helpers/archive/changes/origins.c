/* See origins.h. A few blocks of each large file in the snapshot are indexed by their addresses on the disk. A file
 * that cannot be read is left out, which only costs traffic. */
#include "origins.h"

#include "proto/core/cleanup.h"
#include <fcntl.h>
#include <string.h>
#include <uthash.h>

enum {
    SAVING_BYTES_MIN = 256 << 10, /* less is not worth a search */
    SAMPLES = 9,                  /* the first block, the last one, and some between them */
};

struct origin_block {
    uint64_t address;
    const char *path;
    UT_hash_handle hh;
};

/* Returns 0 for a hole. */
static uint64_t sample_address(int fd, const struct stat *st, int sample)
{
    return extent_diff_address(fd, (uint64_t)(st->st_size - 1) / (SAMPLES - 1) * (uint64_t)sample);
}

static const char *find_path(const struct origins *origins, uint64_t address)
{
    const struct origin_block *block = NULL;
    HASH_FIND(hh, origins->blocks, &address, sizeof address, block);
    return block != NULL ? block->path : NULL;
}

/* ---- the index ---- */

static void index_file(struct origins *origins, int fd, const struct stat *st, const char *path)
{
    const char *kept = arena_strdup(&origins->arena, path);
    for (int sample = 0; sample < SAMPLES; sample++) {
        const uint64_t address = sample_address(fd, st, sample);
        if (address != 0 && find_path(origins, address) == NULL) {
            struct origin_block *block = arena_alloc(&origins->arena, sizeof *block);
            *block = (struct origin_block){.address = address, .path = kept};
            HASH_ADD(hh, origins->blocks, address, sizeof block->address, block);
        }
    }
}

static void index_directory(struct origins *origins, int directory, char *path, enum copy_scope scope);

static void index_name(struct origins *origins, int directory, const char *name, char *path, enum copy_scope scope)
{
    struct stat st;
    if (fstatat(directory, name, &st, AT_SYMLINK_NOFOLLOW) < 0 ||
        !(S_ISDIR(st.st_mode) || (S_ISREG(st.st_mode) && st.st_size >= SAVING_BYTES_MIN))) {
        return;
    }
    AUTO(close_descriptor) const int fd = changes__open_listed(directory, name, O_NOATIME, false, &st);
    if (fd >= 0 && S_ISDIR(st.st_mode)) {
        index_directory(origins, fd, path, scope);
    } else if (fd >= 0) {
        index_file(origins, fd, &st, path);
    }
}

static void index_directory(struct origins *origins, int directory, char *path, enum copy_scope scope)
{
    AUTO(arena_clear) struct arena arena;
    struct directory_names list;
    const size_t length = strlen(path);
    arena_init(&arena);
    if (!changes__list(directory, path, scope, &arena, &list)) {
        return;
    }
    for (size_t i = 0; i < list.count; i++) {
        if (changes__extend_path(path, list.names[i], ERROR_IGNORED) == STATUS_OK) {
            index_name(origins, directory, list.names[i], path, scope);
        }
        path[length] = '\0';
    }
}

/* The comparison has listed the top directory through its own descriptor, whose position is at the end. */
static void index_snapshot(struct origins *origins, enum copy_scope scope)
{
    char path[HELPER_PATH_BYTES_MAX] = "";
    AUTO(close_descriptor) const int top = openat(origins->earlier, ".", O_RDONLY | O_NOATIME | O_CLOEXEC);
    arena_init(&origins->arena);
    origins->is_listed = true;
    if (top >= 0) {
        index_directory(origins, top, path, scope);
    }
}

/* ---- the search ---- */

static uint64_t count_bytes(const struct extent_diff *diff)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < diff->count; i++) {
        bytes += diff->ranges[i].length;
    }
    return bytes;
}

static bool compare_with(const struct origins *origins, const struct tree_comparison *in, const struct tree_node *node,
                         const char *path, struct origin *out)
{
    AUTO(close_descriptor) const int fd = changes__open_origin(origins->earlier, path, &out->size);
    out->path = path;
    return fd >= 0 && extent_diff_find(fd, node->after, in->block_bytes, &out->diff);
}

bool origins__find(struct origins *origins, const struct tree_comparison *in, const struct tree_node *node,
                   const struct extent_diff *diff, struct origin *out)
{
    const uint64_t size = (uint64_t)node->st.st_size, bytes = diff != NULL ? count_bytes(diff) : size;
    if (bytes < SAVING_BYTES_MIN || bytes <= size / 2) {
        return false;
    }
    if (!origins->is_listed) {
        index_snapshot(origins, in->scope);
    }
    const char *tried = diff != NULL ? in->path : NULL;
    for (int sample = 0; sample < SAMPLES; sample++) {
        const char *path = find_path(origins, sample_address(node->after, &node->st, sample));
        if (path == NULL || str_eq(path, tried)) {
            continue;
        }
        tried = path;
        if (compare_with(origins, in, node, path, out) && count_bytes(&out->diff) + SAVING_BYTES_MIN <= bytes) {
            return true;
        }
        extent_diff_free(&out->diff);
    }
    return false;
}
