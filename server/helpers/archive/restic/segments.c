/* See segments.h. */
#include "segments.h"

#include <errno.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <unistd.h>

size_t segments__count(int64_t bytes)
{
    return (size_t)(bytes / SEGMENT_BYTES + (bytes % SEGMENT_BYTES > 0));
}

size_t segments__length(const struct segmented_disk *disk, size_t index)
{
    covey_assert(index < segments__count(disk->bytes));
    return (size_t)MIN(SEGMENT_BYTES, disk->bytes - (int64_t)index * SEGMENT_BYTES);
}

/* A prefix is backup/KIND, or backup/KIND-snapshots/NAME. */
const char *segments__name(const char *prefix, struct arena *arena)
{
    const char *last = strrchr(prefix, '/');
    return last != strchr(prefix, '/') ? arena_printf(arena, "snapshot-%s", last + 1) : "current";
}

size_t segments__seek(const struct segmented_disk *disk, size_t index)
{
    size_t low = 0, high = disk->count;
    while (low < high) {
        const size_t middle = low + (high - low) / 2;
        if (disk->segments[middle].index < index) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct segment *segments__find(const struct segmented_disk *disk, size_t index)
{
    const size_t at = segments__seek(disk, index);
    return at < disk->count && disk->segments[at].index == index ? &disk->segments[at] : NULL;
}

struct segmented_disk *segments__source(struct segmented_disk *disk, size_t index)
{
    for (; disk != NULL && index < segments__count(disk->bytes); disk = disk->base) {
        const struct segment *segment = segments__find(disk, index);
        if (segment != NULL) {
            return (segment->flags & SEGMENT_ZERO) != 0 ? NULL : disk;
        }
    }
    return NULL;
}

size_t segments__next(const struct segmented_disk *disk, size_t index)
{
    size_t next = SIZE_MAX;
    for (; disk != NULL && next != index; disk = disk->base) {
        const size_t at = segments__seek(disk, index);
        if (at < disk->count) {
            next = MIN(next, disk->segments[at].index);
        }
    }
    return next;
}

void segments__append(struct segmented_disk *disk, struct segment segment)
{
    if ((disk->count & (disk->count - 1)) == 0) {
        disk->segments = xrealloc(disk->segments, MAX(1, 2 * disk->count) * sizeof segment);
    }
    disk->segments[disk->count++] = segment;
}

static void *map_shared(size_t bytes)
{
    void *memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (memory == MAP_FAILED) {
        core_oom();
    }
    return memory;
}

void segments__share(struct segmented_disks *disks)
{
    if (disks->read_bytes == NULL) {
        disks->read_bytes = map_shared(sizeof *disks->read_bytes);
    }
    for (struct segmented_disk *disk = disks->items; disk < disks->items + disks->count; disk++) {
        if (disk->count > 0) {
            struct segment *shared = map_shared(disk->count * sizeof *shared);
            memcpy(shared, disk->segments, disk->count * sizeof *shared);
            free(disk->segments);
            disk->segments = shared;
        }
    }
}

int segments__read(const struct segmented_disk *disk, size_t index, char *data)
{
    const size_t length = segments__length(disk, index);
    for (size_t done = 0; done < length;) {
        const ssize_t n = pread(disk->fd, data + done, length - done, (off_t)index * SEGMENT_BYTES + (off_t)done);
        if (n <= 0) {
            return n < 0 ? errno : ESPIPE;
        }
        done += (size_t)n;
    }
    return 0;
}

/* GMAC, as in changes_send.c. */
void segments__hash(const struct segmented_disks *disks, const char *data, size_t length,
                    uint8_t out[SEGMENT_HASH_BYTES])
{
    static const uint8_t nonce[12];
    EVP_CIPHER_CTX *hasher = EVP_CIPHER_CTX_new();
    int unused = 0;
    const bool hashed = hasher != NULL && EVP_EncryptInit_ex(hasher, EVP_aes_128_gcm(), NULL, disks->key, nonce) == 1 &&
                        EVP_EncryptUpdate(hasher, NULL, &unused, (const uint8_t *)data, (int)length) == 1 &&
                        EVP_EncryptFinal_ex(hasher, out, &unused) == 1 &&
                        EVP_CIPHER_CTX_ctrl(hasher, EVP_CTRL_GCM_GET_TAG, SEGMENT_HASH_BYTES, out) == 1;
    if (!hashed) {
        core_oom();
    }
    EVP_CIPHER_CTX_free(hasher);
}

bool segments__are_zeros(const char *data, size_t length)
{
    return length == 0 || (data[0] == 0 && memcmp(data, data + 1, length - 1) == 0);
}
