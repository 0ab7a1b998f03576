/* Rules of storage pools as tables and pure functions. Any thread. */
#include "rules.h"

#include "proto/core/core.h"
#include "server/core/base/keys.h"
#include "server/model/device_rules.h"
#include "server/model/schedule.h"
#include "server/model/snapshot_pattern.h"
#include <ctype.h>
#include <stdio.h>
#include <string.h>

int pool_name_check(const char *name, struct error *err)
{
    if (name[0] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "No name provided");
    }
    bool good = strlen(name) <= POOL_NAME_BYTES_MAX && name[0] != '.' && name[0] != '-';
    for (const char *c = name; *c != '\0' && good; c++) {
        good = isalnum((unsigned char)*c) || strchr("-_.", *c) != NULL;
    }
    return good ? STATUS_OK
                : error_set(err, STATUS_INVALID_ARGUMENT,
                      "Invalid storage pool name \"%.128s\": at most %d letters, digits, \"-\", \"_\" and \".\", not first \"-\" or \".\"", name, POOL_NAME_BYTES_MAX);
}

int pool_driver_check(const char *driver, struct error *err)
{
    static const char *const known[] = {"dir", "btrfs", "lvm", "zfs", "ceph"};
    if (driver[0] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "No driver provided");
    }
    for (size_t i = 0; i < sizeof known / sizeof *known; i++) {
        if (strcmp(known[i], driver) == 0) {
            return STATUS_OK;
        }
    }
    if (strcmp(driver, "cephfs") == 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Storage driver \"cephfs\" is not supported yet: not built yet: file systems of Ceph");
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Unknown driver \"%.32s\"; there are btrfs, ceph, dir, lvm and zfs", driver);
}

bool pool_driver_remote(const char *driver)
{
    return strcmp(driver, "ceph") == 0; /* as POOL_REMOTE says */
}

bool pool_key_member(const char *key)
{
    static const char *const keys[] = {"size", "source", "volatile.initial_source", "zfs.pool_name", "lvm.thinpool_name", "lvm.vg_name", "volatile.pool.pristine"};
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        if (strcmp(keys[i], key) == 0) {
            return true;
        }
    }
    return false;
}

enum value_kind { ANY, BOOL, SIZE, INTEGER, LVM_NAME, FILESYSTEM, CEPH_NAME, CEPH_FEATURES, DATASET, CLONES, RECORD, EXPIRY, PATTERN, SCHEDULE };
struct pool_key {
    const char *drivers; /* "" = all; else names between blanks */
    const char *key;     /* a last "." = prefix */
    enum value_kind kind;
};

static const struct pool_key pool_keys[] = {
    {"", "source", ANY},
    {"", "volatile.initial_source", ANY},
    {"", "user.", ANY},
    {" btrfs lvm zfs ", "size", SIZE},
    {" dir btrfs lvm zfs ", "rsync.bwlimit", SIZE},
    {" dir btrfs lvm zfs ", "rsync.compression", BOOL},
    {"", "volume.size", SIZE},
    {" lvm ceph ", "volume.block.filesystem", FILESYSTEM},
    {" lvm ceph ", "volume.block.mount_options", ANY},
    {"", "volume.snapshots.expiry", EXPIRY},
    {"", "volume.snapshots.pattern", PATTERN},
    {"", "volume.snapshots.schedule", SCHEDULE},
    {"", "volume.security.shifted", BOOL},
    {"", "volume.security.unmapped", BOOL},
    {" btrfs ", "btrfs.mount_options", ANY},
    {" lvm ", "lvm.vg_name", LVM_NAME},
    {" lvm ", "lvm.thinpool_name", LVM_NAME},
    {" lvm ", "lvm.thinpool_metadata_size", SIZE},
    {" lvm ", "lvm.use_thinpool", BOOL},
    {" lvm ", "lvm.vg.force_reuse", BOOL},
    {" lvm ", "volume.lvm.stripes", INTEGER},
    {" lvm ", "volume.lvm.stripes.size", SIZE},
    {" zfs ", "zfs.pool_name", DATASET},
    {" zfs ", "zfs.clone_copy", CLONES},
    {" zfs ", "zfs.export", BOOL},
    {" zfs ", "volume.zfs.blocksize", RECORD},
    {" zfs ", "volume.zfs.remove_snapshots", BOOL},
    {" zfs ", "volume.zfs.use_refquota", BOOL},
    {" zfs ", "volume.zfs.reserve_space", BOOL},
    {" ceph ", "ceph.cluster_name", CEPH_NAME},
    {" ceph ", "ceph.osd.pool_name", CEPH_NAME},
    {" ceph ", "ceph.osd.data_pool_name", CEPH_NAME},
    {" ceph ", "ceph.osd.pg_num", INTEGER},
    {" ceph ", "ceph.user.name", CEPH_NAME},
    {" ceph ", "ceph.rbd.clone_copy", BOOL},
    {" ceph ", "ceph.rbd.du", BOOL},
    {" ceph ", "ceph.rbd.features", CEPH_FEATURES},
    {" ceph ", "volatile.ceph.id", ANY},
    {" cephfs ", "cephfs.", ANY},
    {" ceph cephfs ", "volatile.pool.pristine", ANY},
};

/* As LVM has them; never an option of its programs. */
static bool lvm_name_valid(const char *name)
{
    return name[0] != '-' && strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+_.-") == strlen(name) && strlen(name) <= 127;
}

/* Of clusters, users and pools; never an option of its programs. */
static bool ceph_name_valid(const char *name)
{
    return lvm_name_valid(name) && strlen(name) <= 63;
}

/* Clones need layering; with a lock of its own an image could not have ours. */
static bool ceph_features_valid(const char *list)
{
    static const char *const known[] = {"layering", "striping", "deep-flatten"};
    bool layering = false, good = true;
    for (const char *at = list; *at && good; at += strcspn(at, ","), at += *at == ',') {
        const size_t len = strcspn(at, ",");
        good = false;
        for (size_t i = 0; i < sizeof known / sizeof *known; i++) {
            const bool same = strlen(known[i]) == len && strncmp(known[i], at, len) == 0;
            good = good || same;
            layering = layering || (same && i == 0);
        }
    }
    return good && layering;
}

static bool filesystem_valid(const char *name)
{
    return strcmp(name, "ext4") == 0 || strcmp(name, "xfs") == 0 || strcmp(name, "btrfs") == 0;
}

/* A pool of ZFS or a dataset in one; never an option of its programs, nor a snapshot. */
static bool dataset_valid(const char *name)
{
    size_t len = strlen(name);
    return isalpha((unsigned char)name[0]) && len <= 200 && name[len - 1] != '/' && strstr(name, "//") == NULL &&
           strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.:-/") == len;
}

static bool clones_valid(const char *value)
{
    bool flag;
    return strcmp(value, "rebase") == 0 || parse_bool(value, &flag) == 0;
}

static bool record_valid(const char *value)
{
    int64_t bytes = 0;
    return size_parse(value, &bytes) == 0 && bytes >= 512 && bytes <= 16 << 20 && (bytes & (bytes - 1)) == 0;
}

static int value_check(enum value_kind kind, const char *key, const char *value, struct error *err)
{
    bool flag;
    int64_t number;
    if (strlen(value) > POOL_VALUE_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for storage pool config key \"%s\": more than %d bytes", key, POOL_VALUE_BYTES_MAX);
    }
    if (value[0] == '\0') {
        return STATUS_OK; /* removes the key */
    }
    if ((kind == PATTERN && snapshot_pattern_check(value, err) != STATUS_OK) || (kind == SCHEDULE && schedule_check(value, err) != STATUS_OK)) {
        return error_prefix(err, "Invalid value for storage pool config key \"%s\"", key);
    }
    const char *why = kind == BOOL && parse_bool(value, &flag) != 0                               ? "not a boolean"
                      : kind == SIZE && size_parse(value, &number) != 0                          ? "not a size"
                      : kind == EXPIRY && expiry_add(value, time_unix_ns(), &number) != 0      ? "not an expiry like \"1d 12H\""
                      : kind == SCHEDULE && schedule_at_start(value)                           ? "volumes have no \"@startup\""
                      : kind == INTEGER && parse_i64(value, 0, INT64_C(1) << 32, &number) != 0 ? "not a number"
                      : kind == LVM_NAME && !lvm_name_valid(value)                             ? "not a name of LVM"
                      : kind == CEPH_NAME && !ceph_name_valid(value) ? "not a name of at most 63 letters, digits, \"+\", \"_\", \".\" and \"-\""
                      : kind == CEPH_FEATURES && !ceph_features_valid(value) ? "not layering, alone or with striping and deep-flatten (others are not built yet)"
                      : kind == FILESYSTEM && !filesystem_valid(value)                         ? "not ext4, xfs or btrfs"
                      : kind == DATASET && !dataset_valid(value)                               ? "not a name of ZFS"
                      : kind == CLONES && !clones_valid(value)                                 ? "not a boolean, nor \"rebase\""
                      : kind == RECORD && !record_valid(value)                                 ? "not a power of two from 512 bytes to 16 MiB"
                                                                                                  : NULL;
    return why == NULL ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for storage pool config key \"%s\": %s: \"%.64s\"", key, why, value);
}

int pool_key_check(const char *driver, const char *key, const char *value, struct error *err)
{
    char name[40];
    snprintf(name, sizeof name, " %.30s ", driver);
    for (size_t i = 0; i < sizeof pool_keys / sizeof *pool_keys; i++) {
        const struct pool_key *rule = &pool_keys[i];
        size_t len = strlen(rule->key);
        bool prefix = rule->key[len - 1] == '.';
        bool match = prefix ? str_prefix(key, rule->key) && key[len] != '\0' && strlen(key) <= 255 : strcmp(key, rule->key) == 0;
        if (match && (rule->drivers[0] == '\0' || strstr(rule->drivers, name) != NULL)) {
            return value_check(rule->kind, key, value, err);
        }
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option \"%.200s\"", key);
}
