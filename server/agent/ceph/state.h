/* The state of the Ceph cluster, as Ceph reports it. covey stores none of it. Everything lives in the given arena. */
#ifndef COVEY_SERVER_AGENT_CEPH_STATE_H
#define COVEY_SERVER_AGENT_CEPH_STATE_H

#include "proto/core/core.h"
#include <jansson.h>

#define CEPH_POOL "ceph"           /* the name of covey's storage pool, and of its OSD pool */
#define CEPH_FS "cephfs"           /* likewise for the file system */
#define CEPH_METADATA_SERVER "fs-" /* precedes the host's name, because a server's name must not begin with a digit */

enum { CEPH_COPIES = 3, CEPH_MONITORS = 3 };

/* Ceph's name for a host ends in its member's ID, so that it stays valid when the member is renamed. */
const char *ceph_host_name(const char *member_name, uint64_t member, struct arena *arena);
uint64_t ceph_host_member(const char *host); /* 0 if covey has not chosen the name */

struct ceph_osd {
    int id;
    const char *uuid, *host, *disk; /* `host` and `disk` are "" until it has started once */
    uint64_t member;
    bool up, in;
    bool weighted;            /* Ceph places data on it while it is `in` */
    int64_t size, used_bytes; /* the latter is known only with the groups */
};

struct ceph_monitor {
    const char *name, *address; /* an IPv6 address has brackets */
    uint64_t member;
    bool in_quorum;
};

struct ceph_metadata_server { /* one that is up */
    uint64_t member;
    bool standby, active;
};

struct ceph_manager { /* an active one or a standby */
    uint64_t member;
    int64_t run; /* differs after each start */
};

struct ceph_group { /* a placement group */
    bool serving;
    bool complete;   /* it has all its copies */
    bool recovering; /* one of its OSDs lacks objects */
    int min_size;
    const struct ceph_osd **acting;
    size_t acting_count;
};

struct ceph_state {
    struct ceph_osd *osds;
    struct ceph_monitor *monitors;
    struct ceph_group *groups;
    const char **buckets; /* the hosts in the CRUSH map, also those without OSDs */
    const char **checks;  /* the messages of the health checks */
    size_t osd_count, monitor_count, group_count, bucket_count, check_count;
    bool full;                                     /* an OSD is full */
    bool over_quota;                               /* CEPH_POOL has reached its quota */
    bool paused;                                   /* an administrator has paused reads or writes */
    bool groups_known;                             /* a manager has reported them */
    bool has_cephfs;                               /* CEPH_FS exists */
    struct ceph_metadata_server *metadata_servers; /* those of CEPH_FS, and the standbys */
    size_t metadata_server_count;
    bool has_lost_cephfs;    /* the OSD pools of CEPH_FS have had a file system, which the monitors no longer know */
    int64_t pool_groups;     /* pg_num of CEPH_POOL, or 0 */
    const char *unsafe_pool; /* an OSD pool of covey that takes writes with a single copy, or NULL */
    bool managers_known;
    struct ceph_manager *managers;
    size_t manager_count;
};

/* ---- these block, and fail with UNAVAILABLE if the monitors do not answer ---- */

int ceph_state_read_daemons(int64_t timeout_ms, struct arena *arena, struct ceph_state *out, struct error *err);
/* Adds the managers to a state. */
int ceph_state_read_managers(int64_t timeout_ms, struct arena *arena, struct ceph_state *state, struct error *err);
/* Reads the daemons, the managers, and the placement groups if a manager answers. */
int ceph_state_read(struct arena *arena, struct ceph_state *out, struct error *err);
/* The same, but the result may be a few seconds old. For questions that are polled. */
int ceph_state_read_cached(struct arena *arena, struct ceph_state *out, struct error *err);

/* ---- pure ---- */

/* From the output of `ceph report` and of `ceph pg dump osds pgs_brief`; the latter may be NULL. */
void ceph_state_parse(const json_t *report, const json_t *dump, struct arena *arena, struct ceph_state *out);
/* Adds the output of `ceph mgr dump`, which may be NULL. */
void ceph_state_parse_managers(const json_t *map, struct arena *arena, struct ceph_state *state);
const struct ceph_manager *ceph_state_find_manager(const struct ceph_state *state, uint64_t member);
const struct ceph_osd *ceph_state_find_osd(const struct ceph_state *state, const char *uuid);
const struct ceph_monitor *ceph_state_find_monitor(const struct ceph_state *state, uint64_t member);
const struct ceph_metadata_server *ceph_state_find_metadata_server(const struct ceph_state *state, uint64_t member);
/* Whether CEPH_FS exists, but has no active metadata server. */
bool ceph_state_cephfs_is_stalled(const struct ceph_state *state);
/* The value of mon_host. */
const char *ceph_state_monitor_list(const struct ceph_state *state, struct arena *arena);
const char *ceph_monitor_addresses(const char *address, struct arena *arena);
/* The number of groups that would take no writes without the OSDs that are `lost`, which is parallel to state->osds and
 * may be NULL. */
size_t ceph_state_stalled_groups(const struct ceph_state *state, const bool *lost);
size_t ceph_state_incomplete_groups(const struct ceph_state *state);

#endif
