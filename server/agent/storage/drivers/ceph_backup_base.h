/* The bases of backups (../backup_bases.h) on Ceph. A base is an RBD snapshot of a volume's raw image: the one from
 * which the backup's view was cloned, under another name. An entry in the pool's directory has its ID and its time.
 * The snapshot is removed with its image. Any thread; blocks on the network. */
#ifndef COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_BACKUP_BASE_H
#define COVEY_SERVER_AGENT_STORAGE_DRIVERS_CEPH_BACKUP_BASE_H

#include "drivers.h"

#define CEPH_BACKUP_SNAPSHOT "covey-backup-" /* and the ID */
#define CEPH_BACKUP_ENTRY "backup."          /* and the raw image; the value is "TIME ID" */

json_t *ceph_backup_base__describe_view(const char *view);
json_t *ceph_backup_base__describe_snapshot(const char *snapshot, const json_t *view);
json_t *ceph_backup_base__describe_base(const struct pool *pool, const json_t *view);
int ceph_backup_base__keep(const struct pool *pool, const json_t *view, const char *id, struct error *err);
/* `limit_s` is a Unix time. Also removes the entries of images that are gone. */
int ceph_backup_base__drop_older(const struct pool *pool, int64_t limit_s, struct error *err);

#endif
