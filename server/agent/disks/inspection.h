/* One walk from a directory down to its disks, through every layer between them. Each layer adds its devices to the
 * report, and continues the walk below them. Private to this directory. An inspection belongs to one thread, which can
 * block on a disk without a limit. All texts live in its arena. */
#ifndef COVEY_SERVER_AGENT_DISKS_INSPECTION_H
#define COVEY_SERVER_AGENT_DISKS_INSPECTION_H

#include "covey/internal/v1/disks.pb-c.h"
#include "server/model/storage/disk_states.h"

#include <jansson.h>

typedef Covey__V1__StorageDevice StorageDevice;
typedef Covey__Internal__V1__DiskReport DiskReport;

struct inspection {
    struct arena *arena;
    const char *root; /* of /sys, /dev and /run: "" on a host, or a copy in tests */
    DiskReport *report;
    bool fresh;     /* reads the SMART data of solid-state disks again */
    unsigned depth; /* 0 while the pool's own file system is examined */
    const char **visited;
    size_t visited_count;
    struct leaf {
        const char *name;        /* of a whole disk in /sys/class/block */
        const char *replacement; /* the advice of the layers above it, or "" */
    } * leaves;
    size_t leaf_count;
    const char *serials; /* of all disks of the host, each between two newlines; NULL until they are needed */
};

/* ---- inspection.c ---- */

void inspection_begin(struct inspection *in, const char *root, struct arena *arena);
/* Adds the disks that the walk has reached, and sets the overall state. Waits a few seconds for SMART data. */
void inspection_end(struct inspection *in);

/* These continue the walk. `replacement` says how to replace the device in the layer above, or is "". */
void inspect_path(struct inspection *in, const char *path);
void inspect_block(struct inspection *in, const char *name, const char *replacement);

/* Returns false if the walk has been there before. */
bool inspection_visit(struct inspection *in, const char *key);
/* Adds a device without a fault. */
StorageDevice *inspection_add(struct inspection *in, const char *layer, const char *group, const char *path);
/* `detail` completes a sentence whose subject is the device. */
void device_set_state(StorageDevice *device, enum device_state state, const char *detail, const char *fix);
/* Such as "has had read and checksum errors", or NULL if its counters are zero. */
const char *device_describe_errors(const StorageDevice *device, struct arena *arena);
/* Whether a device of the report, from the index `first` on, has a fault. */
bool inspection_has_fault(const struct inspection *in, size_t first);
void inspection_add_damage(struct inspection *in, const char *evidence, const char *fix);
/* Records that a layer could not be examined. */
void inspection_fail(struct inspection *in, const char *layer, const char *group, const char *reason);
/* Returns the output of one of the layer's programs, or NULL after inspection_fail(). */
char *inspection_run(struct inspection *in, const char *layer, const char *group, const char *const argv[]);
/* The name as one word of a shell. */
const char *inspection_word(const struct inspection *in, const char *name);

/* ---- block.c: block devices by their names in /sys/class/block ---- */

/* The contents of a file in the device's directory, or "". */
const char *block_attribute(const struct inspection *in, const char *name, const char *attribute);
bool block_exists(const struct inspection *in, const char *name);
/* Returns NULL if there is no such block device. */
const char *block_of_number(const struct inspection *in, dev_t number);
const char *block_of_path(const struct inspection *in, const char *path);
/* The disk of a partition, or NULL for any other device. */
const char *block_parent(const struct inspection *in, const char *name);
/* Sets the disk, serial number and model if one disk holds the block device. A loop device counts as a disk. */
void block_identify(struct inspection *in, const char *name, StorageDevice *device);
/* The same for the disk that holds a file. */
void block_identify_file(struct inspection *in, const char *path, StorageDevice *device);
/* The key of a whole disk's SMART record. No other disk of the host has it. */
const char *block_smart_key(struct inspection *in, const char *disk);
/* Keeps the device's identity under a key that names its place, so that it can be named after it has disappeared. */
void block_remember(const char *place, const StorageDevice *device);
void block_recall(const struct inspection *in, const char *place, StorageDevice *device);

/* ---- the layers ---- */

void btrfs_inspect(struct inspection *in, const char *directory, const char *mount_point);
/* Adds the unreadable files in the volumes of the open pool directory. `blocks` has the names of its block devices. */
void btrfs_find_damaged_files(struct inspection *in, int pool, const json_t *blocks);
void md_inspect(struct inspection *in, const char *name, const char *replacement);

void zfs_inspect(struct inspection *in, const char *dataset);
/* Takes the output of `zpool status` with -Pp and with -g, and changes both. */
void zfs_read_status(struct inspection *in, const char *pool, char *paths, char *guids);

void lvm_inspect(struct inspection *in, const char *group);
/* Takes the reports of `vgs` and `lvs`. Returns whether they show no fault. */
bool lvm_read_reports(struct inspection *in, const char *group, const char *physical, const char *logical);
/* For a device of the device mapper: examines its volume group if it is a part of a RAID volume. */
void lvm_inspect_mapping(struct inspection *in, const char *name);

#endif
