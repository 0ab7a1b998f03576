/* The keys of storage pools and custom volumes. See storage_keys.h. */
#include "storage_keys.h"

#include "mirror_source.h"
#include "nfs_rules.h"
#include "proto/core/size.h"
#include "server/model/backups/target_reference.h"
#include "server/model/expiry.h"
#include "server/model/keys/key_hints.h"
#include "server/model/keys/peer_keys.h"
#include "server/model/schedule.h"
#include "snapshot_pattern.h"
#include "volume_limit.h"
#include <ctype.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEY_NAME_BYTES_MAX = 255, VOLUME_VALUE_BYTES_MAX = 64 * 1024 };

#define DRIVERS "btrfs ceph cephfs dir lvm nfs zfs"

bool pool_driver_remote(const char *driver)
{
    return pool_driver_exclusive(driver) || pool_driver_concurrent(driver); /* must agree with POOL_REMOTE */
}

bool pool_driver_exclusive(const char *driver)
{
    return str_eq(driver, "ceph"); /* must agree with POOL_EXCLUSIVE */
}

bool pool_driver_concurrent(const char *driver)
{
    return str_eq(driver, "cephfs") || str_eq(driver, "nfs");
}

/* ---- pools ---- */

/* A name that LVM accepts and that its programs cannot mistake for an option. */
static bool lvm_name_valid(const char *name)
{
    return name[0] != '-' &&
           strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+_.-") == strlen(name) &&
           strlen(name) <= 127;
}

/* The name of a Ceph cluster, user or pool. */
static bool ceph_name_valid(const char *name)
{
    return lvm_name_valid(name) && strlen(name) <= 63;
}

/* The name of a file system, and optionally a path in it. It is safe among the options of a mount. */
static bool cephfs_path_valid(const char *value)
{
    char part[64];
    for (const char *at = value; *at != '\0';) {
        const size_t length = strcspn(at, "/");
        snprintf(part, sizeof part, "%.*s", (int)length, at);
        if (length == 0 || length >= sizeof part || !ceph_name_valid(part) || part[0] == '.') {
            return false;
        }
        at += length + (at[length] == '/');
    }
    return true;
}

/* Clones need layering. exclusive-lock would conflict with the lock that covey takes. */
static bool ceph_features_valid(const char *list)
{
    static const char *const known[] = {"layering", "striping", "deep-flatten"};
    bool layering = false, good = true;
    for (const char *at = list; *at && good; at += strcspn(at, ","), at += *at == ',') {
        const size_t len = strcspn(at, ",");
        good = false;
        for (size_t i = 0; i < countof(known); i++) {
            const bool same = strlen(known[i]) == len && strncmp(known[i], at, len) == 0;
            good = good || same;
            layering = layering || (same && i == 0);
        }
    }
    return good && layering;
}

/* A ZFS pool or dataset. It cannot look like an option or name a snapshot. */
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

static bool is_not_at_start(const char *value)
{
    return !schedule_at_start(value);
}

static int check_default_size(const char *value, struct error *err)
{
    return volume_limit_check_text("volume.size", value, NULL, err);
}

static const struct value_type default_size = {VALUE_SIZE, "not a size", .check = check_default_size};
static const struct value_type boolean = {VALUE_BOOL, "not a boolean"};
static const struct value_type byte_size = {VALUE_SIZE, "not a size"};
static const struct value_type number = {VALUE_INTEGER, "not a number", .max = INT64_C(1) << 32};
static const struct value_type expiry = {VALUE_EXPIRY, "not an expiry like \"1d 12H\""};
static const struct value_type name_pattern = {VALUE_STRING, .check = snapshot_pattern_check};
static const struct value_type schedule = {VALUE_STRING, "\"@startup\" is only for instances", is_not_at_start,
                                           schedule_check};
static const struct value_type file_system = {VALUE_STRING, "not ext4, xfs or btrfs", .choices = "ext4 xfs btrfs"};
static const struct value_type own_file_system = {VALUE_STRING, "not xfs", .choices = "xfs"};
static const struct value_type lvm_name = {VALUE_STRING, "not a valid LVM name", lvm_name_valid};
static const struct value_type dataset_name = {VALUE_STRING, "not a valid ZFS pool or dataset name", dataset_valid};
static const struct value_type clone_mode = {VALUE_STRING, "not a boolean, nor \"rebase\"", clones_valid};
static const struct value_type record_size = {VALUE_SIZE, "not a power of two from 512 bytes to 16 MiB", record_valid};
static const struct value_type ceph_name = {
    VALUE_STRING, "not a name of at most 63 letters, digits, \"+\", \"_\", \".\" and \"-\"", ceph_name_valid};
static const struct value_type cephfs_path = {VALUE_STRING,
                                              "not FILE-SYSTEM or FILE-SYSTEM/PATH, whose parts have at most 63 "
                                              "letters, digits, \"+\", \"_\", \".\" and \"-\", and "
                                              "begin with neither of the last two",
                                              cephfs_path_valid};
static const struct value_type nfs_host = {VALUE_STRING, .check = nfs_host_check};
static const struct value_type nfs_path = {VALUE_STRING, .check = nfs_path_check};
static const struct value_type nfs_options = {VALUE_STRING, .check = nfs_options_check};
static const struct value_type rbd_features = {
    VALUE_STRING, "not layering, alone or with striping and deep-flatten (others are not implemented)",
    ceph_features_valid};

static const struct config_key pool_rows[] = {
    {"source", &any_string, NULL, KEY_AT_CREATION,
     "Location of the data: a directory, an empty block device, two of them as `mirror=DISK,DISK`, or an existing "
     "volume group, ZFS dataset, OSD pool or CephFS path. For `nfs`, `HOST:/PATH` sets `nfs.host` and "
     "`nfs.path`.",
     .local = true, .fixed = true},
    {"volatile.initial_source", &any_string, NULL, KEY_AT_CREATION, "The value that `source` had at creation.",
     .local = true, .fixed = true},
    {"size", &byte_size, NULL, KEY_LIVE,
     "Size of the loop file that is created without a `source`. A `dir` pool has one only with `dir.filesystem`.",
     .only = "btrfs dir lvm zfs", .local = true},
    {"rsync.bwlimit", &byte_size, NULL, KEY_IGNORED,
     "Accepted but ignored, and only from an administrator's REST client.", .only = "dir btrfs lvm zfs cephfs"},
    {"rsync.compression", &boolean, NULL, KEY_IGNORED, "Accepted but ignored.", .only = "dir btrfs lvm zfs cephfs"},
    {"volume.size", &default_size, NULL, KEY_AT_CREATION,
     "Default `size` of new volumes. Without it, volumes on block devices have 10GiB."},
    {"volume.block.filesystem", &file_system, "ext4", KEY_AT_CREATION,
     "File system of new volumes: `ext4`, `xfs` or `btrfs`.", .only = "lvm ceph"},
    {"volume.block.mount_options", &any_string, "discard", KEY_NEXT_START, "Mount options of volumes.",
     .only = "lvm ceph"},
    {"volume.snapshots.expiry", &expiry, NULL, KEY_AT_CREATION, "Default `snapshots.expiry` of new custom volumes."},
    {"volume.snapshots.expiry.manual", &expiry, NULL, KEY_AT_CREATION,
     "Default `snapshots.expiry.manual` of new custom volumes."},
    {"volume.snapshots.pattern", &name_pattern, NULL, KEY_AT_CREATION,
     "Default `snapshots.pattern` of new custom volumes."},
    {"volume.snapshots.schedule", &schedule, NULL, KEY_AT_CREATION,
     "Default `snapshots.schedule` of new custom volumes."},
    {"volume.security.shifted", &boolean, NULL, KEY_AT_CREATION, "Default `security.shifted` of new custom volumes."},
    {"volume.security.unmapped", &boolean, NULL, KEY_AT_CREATION, "Default `security.unmapped` of new custom volumes."},
    {"dir.filesystem", &own_file_system, NULL, KEY_AT_CREATION,
     "With `xfs`, covey creates an XFS for the pool, in a loop file or on the block device that `source` names. It "
     "suits databases, and has size limits, snapshots that share data, and incremental replicas.",
     .only = "dir", .fixed = true},
    {"btrfs.mount_options", &any_string, "user_subvol_rm_allowed", KEY_LIVE, "Mount options of the pool.",
     .only = "btrfs"},
    {"btrfs.scrub.schedule", &schedule, "@monthly", KEY_LIVE,
     "When the pool is scrubbed, one member at a time; `@never` turns that off. Without the key, covey leaves out a "
     "file system that its host has scrubbed in the last 35 days.",
     .only = "btrfs"},
    {"lvm.vg_name", &lvm_name, NULL, KEY_AT_CREATION, "Name of the volume group.", .only = "lvm", .local = true,
     .fixed = true},
    {"lvm.thinpool_name", &lvm_name, "LXDThinPool", KEY_AT_CREATION, "Name of the thin pool.", .only = "lvm",
     .local = true, .fixed = true},
    {"lvm.thinpool_metadata_size", &byte_size, NULL, KEY_AT_CREATION, "Size of the thin pool's metadata volume.",
     .only = "lvm"},
    {"lvm.use_thinpool", &boolean, "true", KEY_AT_CREATION, "Create volumes in a thin pool.", .only = "lvm"},
    {"lvm.vg.force_reuse", &boolean, "false", KEY_AT_CREATION, "Use a volume group that is not empty.", .only = "lvm"},
    {"volume.lvm.stripes", &number, NULL, KEY_AT_CREATION, "Number of stripes of new volumes.", .only = "lvm"},
    {"volume.lvm.stripes.size", &byte_size, NULL, KEY_AT_CREATION, "Size of each stripe.", .only = "lvm"},
    {"zfs.pool_name", &dataset_name, NULL, KEY_AT_CREATION, "Name of the ZFS pool, or of a dataset in one.",
     .only = "zfs", .local = true, .fixed = true},
    {"zfs.clone_copy", &clone_mode, "true", KEY_AT_CREATION,
     "Create copies of instances and volumes as clones; `false` creates full copies.", .only = "zfs"},
    {"zfs.export", &boolean, "true", KEY_LIVE, "Export the ZFS pool when the host shuts down.", .only = "zfs"},
    {"volume.zfs.blocksize", &record_size, NULL, KEY_AT_CREATION,
     "Block size of new volumes, a power of two. Without it, the disks of virtual machines get 16KiB.", .only = "zfs"},
    {"volume.zfs.remove_snapshots", &boolean, NULL, KEY_IGNORED,
     "Accepted but ignored: a restore keeps newer snapshots.", .only = "zfs"},
    {"volume.zfs.use_refquota", &boolean, NULL, KEY_IGNORED,
     "Accepted but ignored: snapshots never count towards `size`.", .only = "zfs"},
    {"volume.zfs.reserve_space", &boolean, "false", KEY_AT_CREATION,
     "Reserve disk space for the `size` of new volumes.", .only = "zfs"},
    {"ceph.cluster_name", &ceph_name, "ceph", KEY_LIVE, "Name of the Ceph cluster.", .only = "ceph"},
    {"ceph.osd.pool_name", &ceph_name, NULL, KEY_AT_CREATION,
     "Name of the OSD pool. covey creates it if it does not exist.", .only = "ceph", .fixed = true},
    {"ceph.osd.data_pool_name", &ceph_name, NULL, KEY_AT_CREATION, "Separate OSD pool for the data of RBD images.",
     .only = "ceph"},
    {"ceph.osd.pg_num", &number, "32", KEY_AT_CREATION, "Number of placement groups of an OSD pool that covey creates.",
     .only = "ceph"},
    {"ceph.user.name", &ceph_name, "admin", KEY_LIVE, "Name of the Ceph user.", .only = "ceph"},
    {"ceph.rbd.clone_copy", &boolean, "true", KEY_AT_CREATION, "Create copies as clones.", .only = "ceph"},
    {"ceph.rbd.du", &boolean, NULL, KEY_IGNORED, "Accepted but ignored: usage is read from the file system.",
     .only = "ceph"},
    {"ceph.rbd.features", &rbd_features, NULL, KEY_AT_CREATION,
     "Features of new RBD images: `layering`, optionally with `striping` and `deep-flatten`.", .only = "ceph"},
    {"cephfs.cluster_name", &ceph_name, "ceph", KEY_NEXT_START, "Name of the Ceph cluster; applies at the next mount.",
     .only = "cephfs"},
    {"cephfs.user.name", &ceph_name, "admin", KEY_NEXT_START,
     "Name of the Ceph user, who needs the permissions `rwps`; applies at the next mount.", .only = "cephfs"},
    {"cephfs.path", &cephfs_path, NULL, KEY_AT_CREATION,
     "Name of the file system, optionally followed by the path of an empty directory in it; instead of `source`.",
     .only = "cephfs", .fixed = true},
    {"cephfs.fscache", &boolean, "false", KEY_NEXT_START,
     "Let the kernel's client cache files with `cachefilesd`; applies at the next mount.", .only = "cephfs"},
    {"cephfs.create_missing", &boolean, "false", KEY_AT_CREATION,
     "Create the file system and its OSD pools if they do not exist.", .only = "cephfs"},
    {"cephfs.data_pool", &ceph_name, NULL, KEY_AT_CREATION,
     "OSD pool for the data of a new file system. Default: its name and `-data`.", .only = "cephfs"},
    {"cephfs.meta_pool", &ceph_name, NULL, KEY_AT_CREATION,
     "OSD pool for the metadata of a new file system. Default: its name and `-metadata`.", .only = "cephfs"},
    {"cephfs.osd_pg_num", &number, "32", KEY_AT_CREATION, "Number of placement groups of these OSD pools.",
     .only = "cephfs"},
    {"nfs.host", &nfs_host, NULL, KEY_NEXT_START,
     "Name or IP address of the NFS server. After a change, running instances keep the former mount.", .only = "nfs"},
    {"nfs.path", &nfs_path, NULL, KEY_AT_CREATION, "Path of the export, or of a directory in it.", .only = "nfs",
     .fixed = true},
    {"nfs.mount_options", &nfs_options, NULL, KEY_NEXT_START,
     "Further mount options, such as `port=2050,nconnect=4`. The mount is always `hard`, `nosuid` and `nodev`, and "
     "uses NFS 4.1 or later.",
     .only = "nfs"},
    {"volatile.ceph.id", &any_string, NULL, KEY_AT_CREATION,
     "ID by which members recognize their OSD pool or CephFS path.", .only = "ceph cephfs"},
    {"volatile.nfs.id", &any_string, NULL, KEY_AT_CREATION, "ID by which members recognize their directory on NFS.",
     .only = "nfs"},
    {"volatile.pool.pristine", &any_string, NULL, KEY_AT_CREATION,
     "Whether the OSD pool was empty when covey began to use it.", .only = "ceph", .local = true},
    USER_KEYS,
};
const struct key_table pool_keys = {KEY_ROWS(pool_rows), .variants = DRIVERS, .name_bytes_max = KEY_NAME_BYTES_MAX,
                                    .value_bytes_max = POOL_VALUE_BYTES_MAX};

bool pool_key_member(const char *name)
{
    return key_is_local(&pool_keys, name);
}

static int check_volume_default(const char *driver, const char *name, const char *value, struct error *err)
{
    const char *problem = str_eq(driver, "nfs") && str_prefix(name, "volume.") && !str_empty(value)
                              ? nfs_volume_key_problem(name + strlen("volume."), value)
                              : NULL;
    return problem == NULL ? STATUS_OK
                           : error_set(err, STATUS_INVALID_ARGUMENT, "An nfs pool cannot have %s: %s", name, problem);
}

static int check_pool_setting(const char *driver, const char *name, const char *value, struct error *err)
{
    const struct config_key *key = NULL;
    const enum key_verdict verdict = key_validate(&pool_keys, driver, name, value, &key, err);
    if (verdict == KEY_VALID && (!str_eq(name, "source") || mirror_source_check(driver, value, err) == STATUS_OK)) {
        return check_volume_default(driver, name, value, err);
    }
    if (verdict == KEY_UNKNOWN) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option \"%.200s\"", name);
        return key_hint_name(&pool_keys, driver, name, err);
    }
    if (verdict == KEY_TOO_LONG) {
        error_set(err, STATUS_INVALID_ARGUMENT, "more than %d bytes", POOL_VALUE_BYTES_MAX);
    } else if (verdict != KEY_CHECK_FAILED && verdict != KEY_VALID) {
        error_set(err, STATUS_INVALID_ARGUMENT, "%s: \"%.64s\"", key->type->rule, value);
        (key->type->kind == VALUE_BOOL ? key_hint_value : key_hint_form)(&pool_keys, key, value, err);
    }
    return error_prefix(err, "Invalid value for storage pool config key \"%s\"", name);
}

int pool_key_check(const char *driver, const char *name, const char *value, struct error *err)
{
    return check_pool_setting(driver, name, value, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", name);
}

/* ---- custom volumes ---- */

static int check_record_size(const char *value, struct error *err)
{
    return pool_key_check("zfs", "volume.zfs.blocksize", value, err);
}

static bool is_octal_mode(const char *value)
{
    return strlen(value) <= strlen("07777") && value[strspn(value, "01234567")] == '\0' &&
           strtoul(value, NULL, 8) <= 07777;
}

static const struct value_type volume_boolean = {VALUE_BOOL, "not true or false"};
static const struct value_type volume_bytes = {VALUE_SIZE, "not a size such as 10GiB"};
static const struct value_type volume_expiry = {VALUE_EXPIRY, "not a duration such as \"2w 3d\""};
static const struct value_type volume_schedule = {VALUE_STRING, "@startup is only for instances", is_not_at_start,
                                                  schedule_check};
static const struct value_type volume_record_size = {VALUE_SIZE, .check = check_record_size};
static const struct value_type volume_backup_target = {VALUE_STRING, .check = target_reference_check_or_member};
static const struct value_type volume_backup_periods = {VALUE_INTEGER, "not a number from 0 to 1000", .max = 1000};
static const struct value_type volume_backup_count = {VALUE_INTEGER, "not a number from 1 to 1000", .min = 1,
                                                      .max = 1000};

static const struct value_type volume_directory = {VALUE_STRING, .check = nfs_directory_check};
static const struct value_type volume_id = {VALUE_INTEGER, "not a number from 0 to 4294967294", .max = UINT32_MAX - 1};
static const struct value_type volume_mode = {VALUE_STRING, "not an octal mode such as 0750", is_octal_mode};

static const struct config_key volume_rows[] = {
    {"backups.keep", &volume_backup_count, "3", KEY_LIVE, "Number of backups from `backups.schedule` to keep."},
    {"backups.keep.daily", &volume_backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup from each of this many days."},
    {"backups.keep.monthly", &volume_backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup from each of this many months."},
    {"backups.keep.weekly", &volume_backup_periods, "0", KEY_LIVE,
     "Also keep the last scheduled backup from each of this many weeks."},
    {"backups.schedule", &volume_schedule, NULL, KEY_LIVE,
     "When to create backups: an alias such as `@daily`, or a five-field cron expression. The volume is also backed "
     "up with each instance that attaches it and sends backups to the same target, unless this is `@never`."},
    {"backups.snapshots", &volume_boolean, "true", KEY_LIVE,
     "Include the snapshots in scheduled backups. A volume that follows an instance's schedule has its default."},
    {"backups.target", &volume_backup_target, NULL, KEY_LIVE,
     "Backup target that receives the scheduled backups, or `@member` to keep them on the member. Default: the "
     "target of an instance that attaches the volume, or else the only target, or else `@member`."},
    {"initial.gid", &volume_id, "0", KEY_AT_CREATION, "Group of the root directory of a new, empty volume."},
    {"initial.mode", &volume_mode, "0711", KEY_AT_CREATION, "Mode of the root directory of a new, empty volume."},
    {"initial.uid", &volume_id, "0", KEY_AT_CREATION, "Owner of the root directory of a new, empty volume."},
    {VOLUME_DIRECTORY_KEY, &volume_directory, NULL, KEY_AT_CREATION,
     "Existing directory that the volume shows, relative to the pool's `nfs.path`. covey never deletes it or changes "
     "its owners. Only an administrator of the server can set it.",
     .only = "nfs", .fixed = true},
    {"protection.keep_last_contents", &volume_boolean, "true", KEY_LIVE,
     "When the volume has become entirely empty, keep its last backup and replica state with contents. Turn this off "
     "for a "
     "spool."},
    {"dependent", &volume_boolean, NULL, KEY_IGNORED,
     "Accepted but ignored: the option `dependent` of the disk counts."},
    {"size", &volume_bytes, NULL, KEY_LIVE, "Size limit of the volume; at most " VOLUME_BYTES_MAX_TEXT "."},
    {"security.shifted", &volume_boolean, "false", KEY_NEXT_START,
     "Show the files to each container with that container's UID/GID map (idmapped mount), so that containers with "
     "different maps can share the volume. It cannot change while a running instance uses the volume."},
    {"security.unmapped", &volume_boolean, "false", KEY_NEXT_START,
     "Never change the owners of the files: containers see the host's UIDs and GIDs. It excludes `security.shifted`. A "
     "restricted project needs `restricted.containers.privilege=allow`."},
    {"snapshots.expiry", &volume_expiry, NULL, KEY_LIVE, "How long snapshots are kept: `2w`, `1d 12H`."},
    {"snapshots.expiry.manual", &volume_expiry, NULL, KEY_LIVE,
     "How long snapshots are kept that no schedule has created. Default: `snapshots.expiry`."},
    {"snapshots.pattern", &name_pattern, "snap%d", KEY_LIVE, "Pattern for snapshot names."},
    {"snapshots.schedule", &volume_schedule, NULL, KEY_LIVE,
     "When to create snapshots: aliases such as `@daily`, or five-field cron expressions."},
    {"zfs.blocksize", &volume_record_size, NULL, KEY_AT_CREATION, "Block size, a power of two.", .only = "zfs"},
    {"zfs.remove_snapshots", &volume_boolean, NULL, KEY_IGNORED,
     "Accepted but ignored: a restore keeps newer snapshots.", .only = "zfs"},
    {"zfs.reserve_space", &volume_boolean, NULL, KEY_AT_CREATION,
     "Reserve disk space for `size`. Default: the pool's `volume.zfs.reserve_space`.", .only = "zfs"},
    {"zfs.use_refquota", &volume_boolean, NULL, KEY_IGNORED,
     "Accepted but ignored: snapshots never count towards `size`.", .only = "zfs"},
    {"block.filesystem", &any_string, NULL, KEY_REFUSED, "Use the pool's `volume.block.filesystem`."},
    {"block.mount_options", &any_string, NULL, KEY_REFUSED, "Use the pool's `volume.block.mount_options`."},
    USER_KEYS,
};
const struct key_table volume_keys = {KEY_ROWS(volume_rows), .variants = DRIVERS, .name_bytes_max = KEY_NAME_BYTES_MAX,
                                      .value_bytes_max = VOLUME_VALUE_BYTES_MAX, .empty_wildcard = true};

static int check_volume_setting(const char *name, const char *value, struct error *err)
{
    const struct config_key *key = NULL;
    struct error why = ERROR_INIT;
    const enum key_verdict verdict = key_validate(&volume_keys, NULL, name, value, &key, &why);
    if (verdict == KEY_VALID) {
        return STATUS_OK;
    }
    if (verdict == KEY_UNKNOWN) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid option for volume: \"%.200s\"", name);
        return key_hint_name(&volume_keys, NULL, name, err);
    }
    if (key->effect == KEY_REFUSED) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Volume option \"%s\" is not implemented", name);
        return peer_key_hint(&volume_keys, NULL, name, err);
    }
    if (verdict == KEY_TOO_LONG) {
        error_set(&why, STATUS_INVALID_ARGUMENT, "longer than %d bytes", VOLUME_VALUE_BYTES_MAX);
    }
    error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value for volume option \"%.200s\": \"%.64s\" (%.200s)", name,
              value, verdict == KEY_BREAKS_RULE ? key->type->rule : why.text);
    return key_hint_form(&volume_keys, key, value, err);
}

int volume_key_check(const char *name, const char *value, struct error *err)
{
    return check_volume_setting(name, value, err) == STATUS_OK ? STATUS_OK : error_field(err, "config.%s", name);
}

int storage_key_check_effect(const char *name, const char *value, struct error *err)
{
    int64_t bytes = 0;
    bool is_on = true;
    if (str_empty(value)) {
        return STATUS_OK;
    }
    if (str_eq(name, "rsync.bwlimit") && size_parse(value, &bytes) == 0 && bytes > 0) {
        return error_invalid(err, "config.rsync.bwlimit",
                             "rsync.bwlimit would have no effect, because covey does not limit the rate of copies");
    }
    if (words_contain("zfs.use_refquota volume.zfs.use_refquota", name) && parse_bool(value, &is_on) == 0 && !is_on) {
        return error_invalid(err, "config",
                             "%s=false would have no effect, because snapshots never count towards a size", name);
    }
    return STATUS_OK;
}
