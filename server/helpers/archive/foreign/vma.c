/* See vma.h. A header names the devices. Extents follow, each with up to 59 clusters of any devices, in any order. Only
 * the headers have checksums, and no mark ends the file. But every cluster occurs exactly once, even if it is empty, so
 * a truncated file is recognized by the clusters that it lacks. */
#include "vma.h"

#include "proxmox_config.h"
#include "server/helpers/archive/images/qcow2.h"
#include "server/helpers/archive/images/qemu_img.h"
#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { /* the header of the file; numbers are big-endian */
       VERSION_AT = 4,
       UUID_AT = 8,
       CHECKSUM_AT = 32,
       BLOBS_OFFSET_AT = 48,
       BLOBS_SIZE_AT = 52,
       HEADER_SIZE_AT = 56,
       CONFIG_NAMES_AT = 2044,
       CONFIG_DATA_AT = 3068,
       DEVICES_AT = 4096,
       FIXED_HEADER_BYTES = 12288,
       CONFIGS = 256,
       DEVICE_BYTES = 32,
       DEVICE_SIZE_AT = 8,
};
enum { /* the header of an extent */
       BLOCK_COUNT_AT = 6,
       EXTENT_CHECKSUM_AT = 24,
       CLUSTERS_AT = 40,
       EXTENT_HEADER_BYTES = 512,
       EXTENT_CLUSTERS = 59,
       CLUSTER_INFO_BYTES = 8,
};
enum {
    BLOCK_BYTES = 4096,
    CLUSTER_BLOCKS = 16,
    CLUSTER_BYTES = CLUSTER_BLOCKS * BLOCK_BYTES,
    MD5_BYTES = 16,
    WORD_BYTES = 4,
    HEADER_BYTES_MAX = 20 << 20, /* 256 configuration files of the largest size, and all names */
    NAME_BYTES_MAX = 128,
    SPACE_CHECK_BYTES = 32 << 20,
};

static int refuse(const char *why, struct error *err)
{
    error_set(err, STATUS_INVALID_ARGUMENT, "The backup is damaged: %s", why);
    return STATUS_INVALID_ARGUMENT;
}

static int read_exactly(struct range_reader *reader, void *out, size_t bytes, struct error *err)
{
    size_t got = 0;
    if (range_reader__read(reader, out, bytes, &got, err) != STATUS_OK) {
        return (int)err->code;
    }
    return got == bytes ? STATUS_OK : refuse("it is truncated", err);
}

/* The checksum covers its header with zeros in its own place. This leaves those zeros. */
static int verify_header(uint8_t *header, size_t bytes, size_t checksum_at, struct error *err)
{
    uint8_t stated[MD5_BYTES], computed[EVP_MAX_MD_SIZE];
    memcpy(stated, header + checksum_at, sizeof stated);
    memset(header + checksum_at, 0, sizeof stated);
    if (EVP_Digest(header, bytes, computed, NULL, EVP_md5(), NULL) != 1) {
        return error_set(err, STATUS_INTERNAL, "OpenSSL does not offer MD5, which the backup's checksums need");
    }
    return memcmp(stated, computed, sizeof stated) == 0 ? STATUS_OK : refuse("a header has a wrong checksum", err);
}

/* ---- the header ---- */

struct blobs {
    const uint8_t *data;
    uint64_t bytes;
    struct arena *arena;
};

/* Returns the blob to which the word at `reference` points, up to its first NUL, or NULL if it is invalid or longer
 * than `bytes_max`. Unlike all other numbers, the size of a blob is little-endian. */
static const char *read_blob(const struct blobs *blobs, const uint8_t *reference, size_t bytes_max)
{
    const uint64_t at = number__big(reference, WORD_BYTES);
    if (at == 0 || at + 2 > blobs->bytes) {
        return NULL;
    }
    const uint64_t size = number__little(blobs->data + at, 2);
    if (size > blobs->bytes - at - 2 || size > bytes_max) {
        return NULL;
    }
    const char *text = (const char *)blobs->data + at + 2;
    return arena_strndup(blobs->arena, text, strnlen(text, size));
}

static bool is_valid_name(const char *name)
{
    for (const char *c = name; c != NULL && *c != '\0'; c++) {
        if (*c < ' ' || *c > '~') {
            return false;
        }
    }
    return !str_empty(name);
}

/* Returns 0 if there is no such device. */
static size_t find_device(const struct vma_header *header, const char *name)
{
    for (size_t id = 1; id < VMA_DEVICES; id++) {
        if (header->devices[id].name != NULL && str_eq(header->devices[id].name, name)) {
            return id;
        }
    }
    return 0;
}

static int read_devices(const uint8_t *header, const struct blobs *blobs, struct vma_header *out, struct error *err)
{
    for (size_t id = 1; id < VMA_DEVICES; id++) {
        const uint8_t *device = header + DEVICES_AT + id * DEVICE_BYTES;
        const uint64_t bytes = number__big(device + DEVICE_SIZE_AT, sizeof bytes);
        if (number__big(device, WORD_BYTES) == 0 || bytes == 0) {
            continue;
        }
        const char *name = read_blob(blobs, device, NAME_BYTES_MAX);
        if (!is_valid_name(name) || find_device(out, name) != 0) {
            return refuse("the name of a disk is invalid, or not unique", err);
        }
        if (bytes > (uint64_t)DISK_BYTES_MAX) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's disk \"%s\" has more than %d TiB", name,
                             (int)(DISK_BYTES_MAX >> 40));
        }
        out->devices[id] = (struct vma_device){name, (int64_t)bytes};
    }
    return STATUS_OK;
}

static int read_configs(const uint8_t *header, const struct blobs *blobs, struct vma_header *out, struct error *err)
{
    for (size_t i = 0; i < CONFIGS; i++) {
        const char *name = read_blob(blobs, header + CONFIG_NAMES_AT + i * WORD_BYTES, NAME_BYTES_MAX);
        if (str_eq(name, "qemu-server.fw") && out->firewall == PROXMOX_FIREWALL_NONE) {
            const char *rules = read_blob(blobs, header + CONFIG_DATA_AT + i * WORD_BYTES, UINT16_MAX);
            out->firewall = proxmox_firewall__read(rules, rules != NULL ? strlen(rules) : 0);
        }
        if (out->config != NULL || !str_eq(name, "qemu-server.conf")) {
            continue;
        }
        out->config = read_blob(blobs, header + CONFIG_DATA_AT + i * WORD_BYTES, UINT16_MAX);
        if (out->config == NULL) {
            return refuse("its configuration lies outside its header", err);
        }
    }
    return STATUS_OK;
}

static int read_header(struct range_reader *reader, struct arena *arena, struct vma_header *out, struct error *err)
{
    uint8_t fixed[FIXED_HEADER_BYTES];
    *out = (struct vma_header){0};
    if (read_exactly(reader, fixed, sizeof fixed, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (memcmp(fixed, "VMA", sizeof "VMA") != 0 || number__big(fixed + VERSION_AT, WORD_BYTES) != 1) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is not in version 1 of the VMA format");
    }
    const uint64_t bytes = number__big(fixed + HEADER_SIZE_AT, WORD_BYTES);
    const uint64_t blobs_at = number__big(fixed + BLOBS_OFFSET_AT, WORD_BYTES);
    const uint64_t blobs_bytes = number__big(fixed + BLOBS_SIZE_AT, WORD_BYTES);
    if (bytes > HEADER_BYTES_MAX || blobs_at < sizeof fixed || blobs_at + blobs_bytes > bytes) {
        return refuse("its header has an invalid size", err);
    }
    uint8_t *header = arena_alloc(arena, bytes);
    const struct blobs blobs = {header + blobs_at, blobs_bytes, arena};
    memcpy(header, fixed, sizeof fixed);
    memcpy(out->uuid, fixed + UUID_AT, sizeof out->uuid);
    if (read_exactly(reader, header + sizeof fixed, bytes - sizeof fixed, err) != STATUS_OK ||
        verify_header(header, bytes, CHECKSUM_AT, err) != STATUS_OK ||
        read_devices(header, &blobs, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    return read_configs(header, &blobs, out, err);
}

int vma__read_header(const struct file_range *file, struct arena *arena, struct vma_header *out, struct error *err)
{
    struct range_reader reader;
    int status = range_reader__open(&reader, file, false, err);
    if (status == STATUS_OK) {
        status = read_header(&reader, arena, out, err);
    }
    range_reader__close(&reader);
    return status;
}

/* ---- the extents ---- */

struct output {
    int fd;
    uint8_t *seen; /* a bit for each cluster; NULL if the device is skipped */
    int64_t missing;
    int64_t unchecked; /* bytes written since the free space was checked */
};

/* Blocks that follow each other in the extent and on the disk are written together. */
struct run {
    struct output *output;
    const uint8_t *data;
    int64_t at, bytes;
};

struct extraction {
    struct range_reader reader;
    struct vma_header header;
    struct output outputs[VMA_DEVICES];
    struct run run;
    bool stops_early;
    int64_t missing; /* clusters of all outputs */
    uint8_t data[EXTENT_CLUSTERS * CLUSTER_BYTES];
};

struct cluster {
    unsigned mask; /* a bit for each block that is stored; the others are zeros */
    size_t device; /* 0 if the entry is unused */
    int64_t number;
};

static struct cluster cluster_at(const uint8_t *extent, size_t index)
{
    const uint8_t *info = extent + CLUSTERS_AT + index * CLUSTER_INFO_BYTES;
    return (struct cluster){(unsigned)number__big(info, 2), info[3], (int64_t)number__big(info + 4, WORD_BYTES)};
}

static int write_run(struct run *run, struct error *err)
{
    struct output *output = run->output;
    if (run->bytes == 0) {
        return STATUS_OK;
    }
    errno = ENOSPC; /* for a short write */
    if (pwrite(output->fd, run->data, (size_t)run->bytes, run->at) != run->bytes) {
        return error_errno(err, errno, "Failed to write the disk");
    }
    output->unchecked += run->bytes;
    run->bytes = 0;
    if (output->unchecked < SPACE_CHECK_BYTES) {
        return STATUS_OK;
    }
    output->unchecked = 0;
    (void)sync_file_range(output->fd, 0, 0, SYNC_FILE_RANGE_WRITE); /* the caller's sync reports errors */
    return qemu_img__check_space(output->fd, err);
}

static int add_block(struct run *run, struct run block, struct error *err)
{
    if (block.bytes <= 0 || (block.data[0] == 0 && memcmp(block.data, block.data + 1, BLOCK_BYTES - 1) == 0)) {
        return STATUS_OK;
    }
    if (run->bytes > 0 && run->output == block.output && run->at + run->bytes == block.at &&
        run->data + run->bytes == block.data) {
        run->bytes += block.bytes;
        return STATUS_OK;
    }
    if (write_run(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    *run = block;
    return STATUS_OK;
}

/* The last cluster may reach beyond the end of its device. */
static int add_cluster(struct extraction *in, struct cluster cluster, const uint8_t *data, struct error *err)
{
    const struct vma_device *device = &in->header.devices[cluster.device];
    struct output *output = &in->outputs[cluster.device];
    if (device->name == NULL) {
        return refuse("it has data of an unknown disk", err);
    }
    if (output->seen == NULL) { /* the size of "vmstate" is only an estimate */
        return STATUS_OK;
    }
    const uint8_t bit = (uint8_t)(1U << cluster.number % 8);
    if (cluster.number * CLUSTER_BYTES >= device->bytes || (output->seen[cluster.number / 8] & bit) != 0) {
        return refuse("a cluster lies outside its disk, or occurs twice", err);
    }
    output->seen[cluster.number / 8] |= bit;
    output->missing--;
    in->missing--;
    for (int64_t i = 0; i < CLUSTER_BLOCKS; i++) {
        if ((cluster.mask >> i & 1) == 0) {
            continue;
        }
        const int64_t at = cluster.number * CLUSTER_BYTES + i * BLOCK_BYTES, left = device->bytes - at;
        if (add_block(&in->run, (struct run){output, data, at, left < BLOCK_BYTES ? left : BLOCK_BYTES}, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
        data += BLOCK_BYTES;
    }
    return STATUS_OK;
}

static size_t stored_bytes(struct cluster cluster)
{
    return cluster.device != 0 ? (size_t)__builtin_popcount(cluster.mask) * BLOCK_BYTES : 0;
}

static int read_extent(struct extraction *in, uint8_t extent[EXTENT_HEADER_BYTES], struct error *err)
{
    if (memcmp(extent, "VMAE", strlen("VMAE")) != 0 || memcmp(extent + UUID_AT, in->header.uuid, VMA_UUID_BYTES) != 0) {
        return refuse("it has data that does not belong to it", err);
    }
    if (verify_header(extent, EXTENT_HEADER_BYTES, EXTENT_CHECKSUM_AT, err) != STATUS_OK) {
        return (int)err->code;
    }
    size_t bytes = 0;
    for (size_t i = 0; i < EXTENT_CLUSTERS; i++) {
        bytes += stored_bytes(cluster_at(extent, i));
    }
    if (bytes != number__big(extent + BLOCK_COUNT_AT, 2) * BLOCK_BYTES) {
        return refuse("an extent has a wrong number of blocks", err);
    }
    if (read_exactly(&in->reader, in->data, bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    const uint8_t *data = in->data;
    for (size_t i = 0; i < EXTENT_CLUSTERS; i++) {
        const struct cluster cluster = cluster_at(extent, i);
        if (cluster.device != 0 && add_cluster(in, cluster, data, err) != STATUS_OK) {
            return (int)err->code;
        }
        data += stored_bytes(cluster);
    }
    return write_run(&in->run, err);
}

/* Reads to the end of the file, where the checksum of its compression is. */
static int read_extents(struct extraction *in, struct error *err)
{
    while (!in->stops_early || in->missing > 0) {
        uint8_t extent[EXTENT_HEADER_BYTES];
        size_t got = 0;
        if (range_reader__read(&in->reader, extent, sizeof extent, &got, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (got < sizeof extent) {
            return got == 0 ? STATUS_OK : refuse("it is truncated", err);
        }
        if (read_extent(in, extent, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int add_output(struct extraction *in, const struct vma_target *target, struct error *err)
{
    const size_t id = find_device(&in->header, target->name);
    const int64_t bytes = in->header.devices[id].bytes, clusters = (bytes + CLUSTER_BYTES - 1) / CLUSTER_BYTES;
    if (id == 0 || bytes > target->disk.length || in->outputs[id].seen != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has no disk \"%.128s\" that fits the volume",
                         target->name);
    }
    in->outputs[id] = (struct output){target->disk.fd, calloc((size_t)clusters / 8 + 1, 1), clusters, 0};
    in->missing += clusters;
    if (in->outputs[id].seen == NULL) { /* a confined child has 1 GiB, which is enough for some 400 TiB */
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The backup's disks are too large to be imported together");
    }
    return STATUS_OK;
}

static int extract(struct extraction *in, struct arena *arena, const struct vma_target *targets, size_t count,
                   struct error *err)
{
    if (read_header(&in->reader, arena, &in->header, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (add_output(in, &targets[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (read_extents(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t id = 1; id < VMA_DEVICES; id++) {
        if (in->outputs[id].missing > 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "The backup is damaged: it is truncated, and lacks %lld KiB of the disk \"%s\"",
                             (long long)in->outputs[id].missing * (CLUSTER_BYTES >> 10), in->header.devices[id].name);
        }
    }
    return STATUS_OK;
}

static int run_extraction(const struct file_range *file, const struct vma_target *targets, size_t count,
                          bool stops_early, struct error *err)
{
    struct extraction *in = xcalloc(1, sizeof *in);
    in->stops_early = stops_early;
    struct arena arena;
    arena_init(&arena);
    int status = range_reader__open(&in->reader, file, false, err);
    if (status == STATUS_OK) {
        status = extract(in, &arena, targets, count, err);
    }
    range_reader__close(&in->reader);
    for (size_t id = 0; id < VMA_DEVICES; id++) {
        free(in->outputs[id].seen);
    }
    arena_clear(&arena);
    free(in);
    return status;
}

int vma__extract(const struct file_range *file, const struct vma_target *targets, size_t count, struct error *err)
{
    return run_extraction(file, targets, count, false, err);
}

int vma__preview(const struct file_range *file, const struct vma_target *targets, size_t count, struct error *err)
{
    return run_extraction(file, targets, count, true, err);
}
