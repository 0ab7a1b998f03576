/* The file of a struct disk_manifest: a header, the facts and the segments of each disk, and a checksum. It is not
 * synced. A crash can damage it, which the checksum shows, or bring back an earlier one, which names another base. */
#include "segment_plan.h"

#include "proto/core/cleanup.h"
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

enum { NARROW_FORMAT = 1, MANIFEST_FORMAT = 2, CHECKSUM_SIZE = 65 };

struct header {
    uint64_t format, run, disk_count;
    struct unchanged_baseline baseline;
    uint8_t key[SEGMENT_KEY_BYTES];
};

struct narrow_segment { /* as version 0.5 stores it */
    uint32_t index, flags;
    uint64_t stamp;
    uint8_t hash[SEGMENT_HASH_BYTES];
};

/* Returns the number of bytes that it has read. */
static size_t read_segment(const char *at, uint64_t format, struct segment *out)
{
    struct narrow_segment narrow;
    if (format == MANIFEST_FORMAT) {
        memcpy(out, at, sizeof *out);
        return sizeof *out;
    }
    memcpy(&narrow, at, sizeof narrow);
    *out = (struct segment){.index = narrow.index, .flags = narrow.flags, .stamp = narrow.stamp};
    memcpy(out->hash, narrow.hash, sizeof out->hash);
    return sizeof narrow;
}

static bool has_checksum(const struct buf *file)
{
    char checksum[CHECKSUM_SIZE];
    if (file->len < sizeof(struct header) + sizeof checksum) {
        return false;
    }
    sha256_hex(file->data, file->len - sizeof checksum, checksum);
    return memcmp(checksum, file->data + file->len - sizeof checksum, sizeof checksum) == 0;
}

void segment_manifest__read(const char *path, struct arena *arena, struct disk_manifest *out)
{
    AUTO(buf_free) struct buf file = {0};
    struct header header;
    *out = (struct disk_manifest){0};
    if (file_read(path, SSIZE_MAX, &file, ERROR_IGNORED) != STATUS_OK || !has_checksum(&file)) {
        return;
    }
    memcpy(&header, file.data, sizeof header);
    if (header.format != MANIFEST_FORMAT && header.format != NARROW_FORMAT) {
        return;
    }
    *out = (struct disk_manifest){.run = header.run,
                                  .baseline = header.baseline,
                                  .disks.items = arena_alloc(arena, header.disk_count * sizeof *out->disks.items),
                                  .disks.count = header.disk_count,
                                  .facts = arena_alloc(arena, header.disk_count * sizeof *out->facts)};
    memcpy(out->disks.key, header.key, sizeof header.key);
    const char *at = file.data + sizeof header;
    for (size_t i = 0; i < header.disk_count; i++) {
        struct disk_facts *facts = &out->facts[i];
        memcpy(facts, at, sizeof *facts);
        at += sizeof *facts;
        struct segment *segments = arena_alloc(arena, (facts->segment_count + 1) * sizeof *segments);
        for (size_t k = 0; k < facts->segment_count; k++) {
            at += read_segment(at, header.format, &segments[k]);
        }
        out->disks.items[i] = (struct segmented_disk){
            .bytes = facts->bytes, .segments = segments, .count = facts->segment_count, .fd = -1};
    }
}

void segment_manifest__write(const struct disk_manifest *manifest, const char *scratch, const char *path)
{
    AUTO(buf_free) struct buf file = {0};
    struct header header = {MANIFEST_FORMAT, manifest->run, manifest->disks.count, manifest->baseline};
    char checksum[CHECKSUM_SIZE];
    memcpy(header.key, manifest->disks.key, sizeof header.key);
    buf_add(&file, &header, sizeof header);
    for (size_t i = 0; i < manifest->disks.count; i++) {
        const struct segmented_disk *disk = &manifest->disks.items[i];
        struct disk_facts facts = manifest->facts[i];
        facts.segment_count = disk->count;
        buf_add(&file, &facts, sizeof facts);
        if (disk->count > 0) {
            buf_add(&file, disk->segments, disk->count * sizeof *disk->segments);
        }
    }
    sha256_hex(file.data, file.len, checksum);
    buf_add(&file, checksum, sizeof checksum);
    FILE *out = fopen(scratch, "we");
    if (out == NULL) {
        return;
    }
    const bool written = fwrite(file.data, file.len, 1, out) == 1;
    if (fclose(out) == 0 && written) {
        (void)rename(scratch, path);
    }
}
