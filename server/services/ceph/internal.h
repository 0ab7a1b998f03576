/* Declarations that the files of this directory share. */
#ifndef COVEY_SERVER_SERVICES_CEPH_INTERNAL_H
#define COVEY_SERVER_SERVICES_CEPH_INTERNAL_H

#include "ceph.h"
#include "plan.h"
#include "server/agent/ceph/config.h"
#include "server/core/operations/operations.h"

/* ---- member.c ---- */
const char *ceph__cluster_id(struct arena *arena); /* "" on a standalone server */
struct ceph_hosts ceph__list_members(struct arena *arena);
/* This member's files, with the monitors that `state` has. */
int ceph__current_access(const struct ceph_state *state, struct arena *arena, CephAccess *out, struct error *err);
/* Updates this member's files. */
int ceph__configure_self(const CephAccess *access, struct arena *arena, struct error *err);
int ceph__retire_removed_osds(struct arena *arena, struct error *err);
int ceph__update_units(struct arena *arena, struct error *err);
void ceph__bind_agent(void);
extern const struct joining ceph__joining;

/* ---- hooks.c ---- */
void ceph__member_started(struct daemon *daemon);
int ceph__check_member_removal(struct daemon *daemon, uint64_t member, bool force, struct error *err);

/* ---- joint_shutdown.c ---- */
/* At a start: deletes the announcement of the last shutdown. */
int ceph__withdraw_shutdown(struct arena *arena, struct error *err);

/* ---- change.c ---- */
extern const struct op_kind ceph__change_kind;

/* ---- pool.c: inside the operation ---- */
int ceph__create_pool(int64_t groups, struct arena *arena, struct error *err);
int ceph__create_cephfs_pool(int64_t groups, struct arena *arena, struct error *err);
int ceph__use_pool_by_default(struct arena *arena, struct error *err);

#endif
