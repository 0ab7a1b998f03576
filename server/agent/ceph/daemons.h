/* Ceph's daemons on this host. They run in the distribution's systemd units, so they do not depend on covey. Every
 * function can be repeated after an interruption. Any thread; they block, and the caller serializes them. */
#ifndef COVEY_SERVER_AGENT_CEPH_DAEMONS_H
#define COVEY_SERVER_AGENT_CEPH_DAEMONS_H

#include "config.h"

/* Ceph's default osd_memory_target; and a monitor, a manager and the system. */
#define CEPH_OSD_MEMORY_BYTES (INT64_C(4) << 30)
#define CEPH_BASE_MEMORY_BYTES (INT64_C(2) << 30)
#define CEPH_METADATA_MEMORY_BYTES (INT64_C(2) << 30) /* a metadata server, whose cache covey limits */

/* ---- units.c ---- */

/* Returns why this host cannot run the daemons, or "". */
const char *ceph_daemons_problem(struct arena *arena);
/* The memory that this host's daemons need. Cheap. */
int64_t ceph_daemons_memory(void);
/* Replaces the drop-ins that an earlier version has written for this host's daemons. Does not need Ceph. */
int ceph_daemons_update_units(struct arena *arena, struct error *err);
/* Stops the OSD with this UUID, or with NULL all daemons, and deletes their directories. */
int ceph_daemons_retire(const char *osd_uuid, struct arena *arena, struct error *err);

/* For this directory. `type` is "mon", "mgr", "mds" or "osd". */
const char *ceph__daemon_directory(const char *type, const char *id, struct arena *arena);
bool ceph__daemon_runs(const char *type, const char *id, struct arena *arena);
int ceph__daemon_start(const char *type, const char *id, struct arena *arena, struct error *err);
int ceph__daemon_remove(const char *type, const char *id, struct arena *arena, struct error *err);
/* Creates a directory, or a file in one, that belongs to the user "ceph". */
int ceph__create_directory(const char *path, struct error *err);
int ceph__create_file(const char *directory, const char *name, const char *text, struct arena *arena,
                      struct error *err);

/* ---- monitor.c ---- */

/* Creates a cluster with one monitor, unless this host belongs to one already. */
int ceph_bootstrap(const struct ceph_self *self, const char *network, struct arena *arena, struct error *err);
bool ceph_bootstrap_is_unfinished(void);
/* ceph_config_write() for a cluster that another host has created. */
int ceph_configure(const struct ceph_self *self, const CephAccess *access, struct arena *arena, struct error *err);
/* Starts a manager and a monitor unless they work, and waits until the other monitors know both. */
int ceph_monitor_start(struct arena *arena, struct error *err);

/* ---- metadata_server.c ---- */

/* Returns why this host cannot run one, or "". */
const char *ceph_metadata_server_problem(void);
/* Starts one, and waits until the monitors know it. */
int ceph_metadata_server_start(struct arena *arena, struct error *err);

/* ---- osd.c ---- */

/* Creates an OSD on the disk unless it has one of this host, and starts the OSD. Does not wait until it is up. */
int ceph_osd_start(const Covey__V1__CephNewDisk *disk, struct arena *arena, int32_t *started, struct error *err);
/* Retires this host's OSDs that Ceph no longer has. They would restart without end, and reserve memory. */
int ceph_osd_retire_removed(struct arena *arena, struct error *err);

#endif
