/* Declarations that the files of this directory share. */
#ifndef COVEY_SERVER_HEALTH_H
#define COVEY_SERVER_HEALTH_H

#include "covey/v1/diagnosis.rpc.h"
#include "problems.h"
#include "survey.h"

/* ---- checks.c: finds the conditions that no other module reports ---- */

/* What one round of checks has found. The texts live in `arena` or are static. */
struct findings {
    struct arena *arena;
    struct condition *list;
    size_t count;
    bool unsettled; /* the result may change although no watched table does */
};
void findings_add(struct findings *findings, struct condition condition);

void checks_register(void);     /* at startup */
void checks_start(void);        /* when the member begins to serve */
void checks_repeat_state(void); /* has the leader check the database again soon; never blocks */
/* On the leader: check only the pools' space and availability, or only run the probes, and replace those conditions. */
int checks_run_pools(struct error *err);
int checks_run_probes(struct error *err);
/* Runs all checks of this member now, and on the leader those of the cluster. Blocks for a few seconds at most. */
int checks_run(bool leads, struct error *err);

/* host_checks.c: blocks while it runs a few short programs. Without `probe`, it tries only the kernel features that
 * were missing before. One thread at a time. */
void check_host(struct findings *findings, bool probe);

/* member_checks.c, machine_checks.c and object_checks.c: on the leader, inside a read. */
int check_members(struct sql *sql, struct findings *findings, struct error *err);
int check_machines(struct sql *sql, struct findings *findings, struct error *err);
int check_lost_copies(struct sql *sql, struct findings *findings, struct error *err);
int check_errored(struct sql *sql, struct findings *findings, struct error *err);
/* On the leader. */
void check_voters(struct findings *findings);
/* Only the pools that are missing or short of space, without their largest users. Never blocks. */
void check_surveyed_answers(struct findings *findings, const struct survey *survey);
void check_surveyed_pools(struct findings *findings, struct survey *survey);
int check_pools_and_replicas(struct findings *findings, struct error *err);
/* This member's certificates, or those of the trust store. */
void check_certificates(struct findings *findings, bool trusted);
/* Whether `answering` of the voters are too few, or just enough. The cause lives in `arena`. */
bool check_quorum(size_t voters, size_t answering, struct condition *out, struct arena *arena);

struct readiness_finding;
/* probes.c: on the leader. Both block for ten seconds if a pool hangs. The second describes the outages on the members
 * in service, for `cluster wait`. */
int check_by_probes(struct findings *findings, struct error *err);
int probes_list_outages(struct arena *arena, struct readiness_finding **out, size_t *count, struct error *err);
/* schedule_checks.c: on the leader. The first runs inside a read, and the second may write. */
int check_schedules(struct sql *sql, struct findings *findings, struct error *err);
int resolve_ended_schedules(struct arena *arena, struct error *err);
/* ceph_checks.c: on the leader. The first starts a check that replaces the conditions itself, and never blocks. The
 * second gives that check some seconds from `requested_ms`, and fails if this leader then has no verdict at all. */
void check_ceph_request(void);
int check_ceph_await(int64_t requested_ms, struct error *err);

/* ---- doctor.c ---- */
Api_Diagnosis_ExamineMember examine_member;
Api_Diagnosis_ListProblems list_problems;

/* cluster_metrics.c: appends the covey_* series. Blocks while the leader surveys the cluster. */
void cluster_metrics_write(struct buf *out);
/* copy_metrics.c: a db_read_fn that adds to a struct cluster_samples. */
int copy_metrics_read(struct sql *sql, void *samples, struct error *err);

/* ---- pool_recheck.c ---- */
void pool_recheck_register(void); /* at startup */

/* ---- slow_pools.c ---- */
/* Replaces each result that has timed out by the pool's newest earlier one, and removes it if there is none. */
void slow_pools_resolve(struct survey *survey);

/* ---- ovn_targets.c ---- */
int check_ovn_targets(struct findings *findings, struct error *err);

#endif
