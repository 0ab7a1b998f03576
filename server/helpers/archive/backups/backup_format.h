/* The layout of volumes in a backup (backup_entry.c, transfer.c). */
#ifndef COVEY_HELPERS_ARCHIVE_BACKUP_FORMAT_H
#define COVEY_HELPERS_ARCHIVE_BACKUP_FORMAT_H

#include "server/helpers/common/confine.h"
#include "server/helpers/common/portable_files.h"
#include <archive.h>
#include <archive_entry.h>

#define BACKUP_INDEX "backup/index.yaml"
#define BACKUP_CONFIG_DIGEST "config_sha256" /* key of the index: the digest of backup.yaml as covey wrote it */
#define BACKUP_DATA_BYTES "data_bytes" /* key of the index: about the space that a restore needs, without snapshots */
#define BACKUP_SNAPSHOT_BYTES "snapshot_bytes"         /* the same for all snapshots, */
#define BACKUP_SNAPSHOT_OWN_BYTES "snapshot_own_bytes" /* and the part that they certainly cannot share */
#define BACKUP_STREAM ".bin"                           /* suffix of a volume that the pool's driver has packed */
#define BACKUP_DISK ".img"                             /* suffix of a block volume, which is one file */

struct backup_place {
    const char *prefix; /* the directory in the archive, without a trailing slash */
    const char *folder; /* the part of the volume that is stored there: "" for all, or "rootfs" */
    /* The volume is a machine's. Its state is stored beside its metadata, and its disk beside the directory. A restore
     * puts all but the disk into `folder`. */
    bool machine;
    bool stable;       /* whether equal files must give equal archives */
    bool refuses_acls; /* the archive becomes a squashfs, which cannot store them */
};
/* Gives an entry of the volume ("./x") its name in the archive. Returns false if it is left out. */
bool helper__place_entry(struct archive_entry *entry, const struct backup_place *place);
/* The reverse, for an untrusted archive. Sets *taken if the entry belongs to this volume and may be restored. In that
 * case it converts the name, the link and the IDs (which follow the map `owners`) to those of the volume. */
int helper__adopt_entry(struct archive_entry *entry, const struct backup_place *place, const struct id_ranges *owners,
                        bool *taken, struct error *err);
/* Converts ACLs that are stored as extended attributes, as in LXD's images and backups, to ACL entries. libarchive
 * would not restore them otherwise. */
void helper__adopt_lists(struct archive_entry *entry, const struct id_ranges *owners);
/* Adds an ACL that has the kernel's format. Its IDs follow the map `owners`, which may be empty. */
void helper__add_acl(struct archive_entry *entry, bool is_default, const void *acl, size_t size,
                     const struct id_ranges *owners);
/* Adds a directory of the volume, which is this process's root, to an open archive. */
int helper__pack_folder(struct archive *out, const char *folder, bool refuses_acls, struct confined_result *result,
                        struct error *err);
/* Writes a volume to the stream as a part of a backup. `size`: see id_ranges.h. */
int helper__pack_place(const char *volume, int64_t size, const struct backup_place *place, int stream,
                       struct confined_result *result, struct error *err);
/* Sets the three sizes in the index. The snapshots come before the volume. `size`: see id_ranges.h. */
int helper__measure_volumes(const json_t *volumes, int64_t size, json_t *index, struct error *err);

#endif
